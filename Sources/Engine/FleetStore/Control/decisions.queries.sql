-- How jobs are cancelled, resolved and retried.

-- name: cancelledJobs
-- Lists a worker's running jobs that it must cancel. We read only recent requests, because a claim has already checked the older ones.
-- $1 worker, $2 epoch
with requests as materialized (
    select subsystem, key, reason
    from gaia.cancellation
    where requested_at > now() - interval '10 minutes' and not ended_job
      and subsystem = any ((select subsystems from gaia.worker where id = $1)::text[])
)
select job.subsystem, job.key, requests.reason
from requests, gaia.job_by_key(requests.subsystem, requests.key) job
-- Erasing a person marks a job as cancelled while its handler still runs. The worker must stop that handler too.
where (job.state = 'running' or job.state = 'cancelled' and job.erased) and job.worker = $1 and job.epoch = $2;

-- name: cancelWaiting
-- Cancels paused or delayed jobs that have an open request to cancel them. Such a request came before the job was stored, or while an
-- attempt was ending. Normally the next claim applies the request, but no worker claims a job that is paused or not due.
-- $1 term, $2 ignore requests older than this many ms, $3 at most
with waiting as materialized (
    select cancellation.subsystem, cancellation.key, cancellation.reason, locked.state
    from gaia.cancellation, lateral (
        select state from gaia.job
        where subsystem = cancellation.subsystem and key = cancellation.key
          and (state in ('scheduled', 'queued', 'retrying')
            -- Include a 'running' job whose worker is gone and that is back in the backlog. While it is paused, nobody claims it.
            or state = 'running' and gaia.is_takeable(job)
              and exists (select from gaia.backlog_by_key(job.subsystem, job.key) entry where entry.state = 'ready'))
          and (not_before > now() or exists (select from gaia.pause where scope in ('*', job.subsystem, job.type)))
        for no key update skip locked
    ) locked
    where requested_at > now() - gaia.from_ms($2::int8) and not ended_job and exists (select from gaia.leader where term = $1)
    limit $3
)
-- For a running job, gaia.cancel would only ask the lost worker to stop. gaia.rescue ends the job.
select case state when 'running' then gaia.rescue(subsystem, array[key])::text else gaia.cancel(subsystem, key, reason, false) end as answer
from waiting
order by subsystem, key;

-- name: resolve
-- Resolves a job. The operator can pass the fencing token that they saw. If the job has run again since, we only answer 'changed'.
-- $1 subsystem, $2 key, $3 decision, $4 output, $5 reason, $6 token or null, $7 step or null
select case when $6::int8 <> (gaia.job_to_decide($1, $2)).token then 'changed'
    else gaia.resolve($1, $2, $3, $4, $5, $7) end as answer;

-- name: retry
-- $1 subsystem, $2 key, $3 a new payload or null, $4 the steps to repeat, $5 the fencing token that the operator saw, or null
select case when $5::int8 <> (gaia.job_to_decide($1, $2)).token then 'changed'
    else gaia.retry($1, $2, $3, $4::text[]) end as answer;

-- name: retryPlan
-- Previews the retry of a job or a run. Returns one row for each action and reason, with a count and up to 3 examples.
-- $1 subsystem, $2 key, $3 a new payload (all null for a run); $4 a run, or null for a job; $5 the job's steps or the run's jobs to repeat
select action, reason, step is not null as is_step, count(*) as count, min(other) as other,
    (array_agg(
        case when job = $1::text || '/' || $2::text then coalesce(step, job) else concat_ws(' of ', step, job) end
        order by job <> $1::text || '/' || $2::text, job, case when step is not null then (
            select number from gaia.step stored
            where subsystem = split_part(job, '/', 1) and key = substr(job, strpos(job, '/') + 1) and name = line.step) end
    ))[1:3] as examples
from (
    select * from gaia.retry_plan($1::text, $2::text, $3::text, $5::text[]) where $4::text is null
    union all
    select * from gaia.retry_run_plan($4::text, $5::text[]) where $4::text is not null
) line
group by 1, 2, 3
order by array_position(array['repeat', 'run', 'keep', 'leave'], action), 3, 2;

-- name: stoppedJob
-- Returns what we need to advise an operator about a job that ended without success: what prevents a retry, and its unfinished steps.
-- $1 subsystem, $2 key
select state = 'indeterminate' as is_indeterminate, objection.reason as objection, objection.other,
    array(select name from gaia.steps_of(job.subsystem, job.key) step where step.state = 'started' order by number) as started_steps
from gaia.job, gaia.retry_objection(job, false) objection
where subsystem = $1 and key = $2 and state in ('discarded', 'cancelled', 'indeterminate');
