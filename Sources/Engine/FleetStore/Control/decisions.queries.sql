-- How jobs are cancelled and resolved.

-- name: cancelledJobs :many
-- Lists a worker's running jobs that it must cancel. We read only recent requests, because a claim has already checked the older ones.
with requests as materialized (
    select subsystem, key, reason
    from gaia.cancellation
    where requested_at > now() - interval '10 minutes' and not ended_job
      and subsystem = any ((select subsystems from gaia.worker where id = @worker)::text[])
)
select job.subsystem, job.key, requests.reason
from requests, gaia.job_by_key(requests.subsystem, requests.key) job
-- Erasing a person marks a job as cancelled while its handler still runs. The worker must stop that handler too.
where (job.state = 'running' or job.state = 'cancelled' and job.erased) and job.worker = @worker and job.epoch = @epoch
  and not job.is_undoing;

-- name: cancelWaiting :count
-- Cancels paused or delayed jobs that have an open request to cancel them. Such a request came before the job was stored, or while an
-- attempt was ending. Normally the next claim applies the request, but no worker claims a job that is paused or not due.
-- Requests that are older than @search_time_ms do not count.
with waiting as materialized (
    select cancellation.subsystem, cancellation.key, cancellation.reason, locked.state
    from gaia.cancellation, lateral (
        select state from gaia.job
        where subsystem = cancellation.subsystem and key = cancellation.key
          and (state in ('scheduled', 'queued', 'retrying')
            -- Include a 'running' job whose worker is gone and that is back in the backlog. While it is paused, nobody claims it.
            or state = 'running' and gaia.is_takeable(job)
              and exists (select from gaia.backlog_by_key(job.subsystem, job.key) entry where entry.state = 'ready'))
          and ends_as is null and (not_before > now() or exists (select from gaia.pause where scope in ('*', job.subsystem, job.type)))
        for no key update skip locked
    ) locked
    where requested_at > now() - gaia.from_ms(@search_time_ms::int8) and not ended_job
      and exists (select from gaia.leader where term = @term)
    limit @at_most
)
-- For a running job, gaia.cancel would only ask the lost worker to stop. gaia.rescue ends the job.
select case state when 'running' then gaia.rescue(subsystem, array[key])::text else gaia.cancel(subsystem, key, reason, false) end as answer
from waiting
order by subsystem, key;

-- name: resolve :one
-- null: @output, @token, @step
-- Resolves a job. The operator can pass the fencing token that they saw. If the job has run again since, we only answer 'changed'.
select case when @token::int8 <> (gaia.job_to_decide(@subsystem, @key)).token then 'changed'
    else gaia.resolve(
        the_subsystem => @subsystem, the_key => @key, decision => @decision, the_output => @output, the_reason => @reason, step => @step)
    end as answer;

-- name: cancel :one
select gaia.cancel(@subsystem, @key, @reason);

-- name: runNow :one
select gaia.run_now(@subsystem, @key);

-- name: reschedule :one
-- null: @at, due
-- Moves a job to the time @at, or if that is null, to the end of the delay. The database's clock then says when the delay begins.
select gaia.time_text(gaia.reschedule(@subsystem, @key, coalesce(@at::timestamptz, now() + gaia.from_ms(@delay_ms::int8)))) as due;

-- name: wakeNow :one
select gaia.wake_now(@subsystem, @key);
