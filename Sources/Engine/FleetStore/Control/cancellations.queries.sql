-- How workers and the leader follow the requests to cancel jobs.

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
  and (job.is_plain or not (select is_undoing from gaia.ending_of(job.subsystem, job.key)));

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
            or state = 'running' and not is_plain and gaia.is_takeable(job) and gaia.waits_for_pick(job.subsystem, job.key))
          and (not_before > now() or exists (select from gaia.pause where scope in ('*', job.subsystem, job.type)))
          -- We can miss an end that was decided after this statement began. gaia.cancel checks that again, when we have the lock.
          and (is_plain or (select ends_as is null from gaia.ending_of(job.subsystem, job.key)))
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
