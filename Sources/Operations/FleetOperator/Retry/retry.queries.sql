-- How operators retry a job. The rules are in judging.functions.sql and retry.functions.sql.

-- name: retry :one
-- null: @payload, @token
-- @payload: a new payload. @token: the fencing token that the operator saw.
select case when @token::int8 <> (gaia.job_to_decide(@subsystem, @key)).token then 'changed'
    else gaia.retry(@subsystem, @key, @payload, @repeated_steps::text[]) end as answer;

-- name: retryPlan :many
-- returns: RetryLine
-- null: @subsystem, @key, @payload, @run, reason, other
-- Previews the retry of a job or a run. Returns one row for each action and reason, with a count and up to 3 examples.
-- Pass either a job, perhaps with a new @payload, or a @run. @repeated: the job's steps or the run's jobs to repeat.
select action, reason, step is not null as is_step, count(*) as count, min(other) as other,
    (array_agg(
        case when job = @subsystem::text || '/' || @key::text then coalesce(step, job) else concat_ws(' of ', step, job) end
        order by job <> @subsystem::text || '/' || @key::text, job, gaia.step_number(job, step)
    ))[1:3] as examples
from (
    select * from gaia.retry_plan(@subsystem::text, @key::text, @payload::text, @repeated::text[]) where @run::text is null
    union all
    select * from gaia.retry_run_plan(@run::text, @repeated::text[]) where @run::text is not null
) line
group by 1, 2, 3
order by array_position(array['repeat', 'run', 'keep', 'leave'], action), 3, 2;

-- name: stoppedJob :optional
-- returns: StoppedJob
-- null: objection, other, code, step, undecodable_signal, overlapping_job
-- Returns what we need to advise an operator about a job that ended without success: what prevents a retry, and its unfinished steps.
select state = 'indeterminate' as is_indeterminate, objection.reason as objection, objection.other, in_the_way.started_steps,
    error.code, error.step, ends_as is not null as is_winding_down,
    exists (select from gaia.cancellation_by_key(job.subsystem, job.key)) as is_cancel_requested,
    state = 'discarded' and not is_dropped and gaia.needs_undo(job) as undoes_if_given_up,
    gaia.steps_after(job, case objection.reason when 'handled' then objection.other end) as later_steps,
    in_the_way.undecodable_signal, gaia.overlapping_job(family.run) as overlapping_job
from gaia.job_by_key(@subsystem, @key) job, gaia.retry_objection(job, false) objection, gaia.last_error(job.errors) error,
    gaia.job_family_of(job.subsystem, job.key) family, gaia.step_summary(job.subsystem, job.key), gaia.steps_in_the_way(job) in_the_way
where state in ('discarded', 'cancelled', 'indeterminate');

-- name: runBusyJob :one
-- null: job
select coalesce(gaia.busy_job(@run), gaia.overlapping_job(@run)) as job;

-- name: runRetry :one
-- null: busy_job
select outcome, retried, was_cancelled, busy_job from gaia.retry_run(@run, @repeated_jobs);

-- name: sweepLiftedRun :count
-- Takes one run whose cancellation was lifted, and retries the jobs that its retry has missed. Returns no row if none is due.
with due as materialized (
    select request from gaia.run_cancellation request
    where run is not null and sweep_at <= now() and lifted_at is not null and exists (select from gaia.leader where term = @term)
    order by sweep_at
    limit 1
    for update skip locked
)
select gaia.sweep_lifted_run(request) from due;
