-- What an operator must know of steps and calls to cancel many jobs, and how a cancel is taken back before any undo has run.

-- Lists the jobs whose calls of this job have no result. `is_waiting` is false if the call must first be made again.
create or replace function gaia.open_callers(the_subsystem text, the_key text) returns table (subsystem text, key text, is_waiting boolean)
language sql stable as $$
    select subsystem, key, state = 'waiting' from gaia.calls_of(the_subsystem, the_key) where state in ('waiting', 'again')
$$;

-- Wakes the callers that wait until this job has stopped.
create or replace function gaia.wake_stopping_callers(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    perform gaia.wake_later(subsystem, key) from gaia.calls_of(the_subsystem, the_key) where is_stopping;
end $$;

-- Whether a job, or a child that was stopped with it, has begun to undo a step.
create or replace function gaia.has_undone(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    return not job.is_plain and exists (
        select from gaia.steps_of(job.subsystem, job.key) step
        where starts_with(step.name, 'undo:') and step.state <> 'again' or step.state <> 'succeeded' and exists (
            select from gaia.job_by_key(step.child_subsystem, step.child_key) child, gaia.job_family_of(child.subsystem, child.key)
            where case when (parent_subsystem, parent_key) = (job.subsystem, job.key) then gaia.has_undone(child) end));
end $$;

-- Returns when the ledger decided that a job will end with an error. Null if the job is not ending.
create or replace function gaia.end_decided_at(job gaia.job) returns timestamptz
language sql stable as $$ select (ending_error ->> 'at')::timestamptz from gaia.job_steps_of(job.subsystem, job.key) $$;

-- Whether a job will end as cancelled, and no worker has claimed it since that was decided. A repeatable undo has no row until it ends.
-- So a replay that was interrupted may have refunded, and left no trace.
create or replace function gaia.can_spare_undos(job gaia.job) returns boolean
language sql stable as $$
    select (ends_as = 'cancelled' and job.claimed_at <= gaia.end_decided_at(job)) is true from gaia.job_steps_of(job.subsystem, job.key)
$$;

-- Ends a locked job as cancelled that was to wind down, and publishes no result. Check gaia.can_spare_undos first.
-- Returns the children that it is stopping. `has_lost`: another branch was chosen instead of that child's.
create or replace function gaia.cancel_without_undos(locked gaia.job) returns table (subsystem text, key text, has_lost boolean)
language plpgsql as $$
declare
    error constant jsonb := (select ending_error from gaia.job_steps_of(locked.subsystem, locked.key));
begin
    -- The end withdraws the calls that the leader has not withdrawn yet, so each open call is stopping afterwards.
    perform gaia.store_end(locked.subsystem, locked.key, 'cancelled', error, publishes => false);
    return query
    select step.child_subsystem, step.child_key, bool_and(step.member_of is not null)
    from gaia.steps_of(locked.subsystem, locked.key) step where step.is_stopping group by 1, 2 order by 1, 2;
end $$;
