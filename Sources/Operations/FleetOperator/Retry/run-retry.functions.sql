-- The retry of a run, which we treat as one unit (rule 5 of docs/guarantees.md).

-- Lists a run's jobs that ended without success or are in `repeat`, oldest first. Raises an error if one in `repeat` cannot be repeated.
create or replace function gaia.stopped_in_run(the_run text, repeat text[], out subsystems text[], out keys text[])
language plpgsql stable as $$
declare
    wrong text;
begin
    perform gaia.check_run(the_run);
    select name into wrong from unnest(repeat) name
    where not exists (
        select from gaia.job_named(name) job, gaia.job_family_of(job.subsystem, job.key), gaia.job_order_of(job.subsystem, job.key)
        where run = the_run and group_name is null and not (is_child or erased or details_removed)
          and state in ('succeeded', 'discarded', 'cancelled'));
    if found then
        raise exception 'cannot repeat ''%''; name a job of this run as SUBSYSTEM/KEY. It must have ended, still have its payload, '
            'have no group, and not be a called child', left(wrong, 250) using errcode = 'invalid_parameter_value';
    end if;
    select array_agg(subsystem order by created_at, subsystem, key), array_agg(key order by created_at, subsystem, key)
    into subsystems, keys
    from gaia.jobs_of_run(the_run) where state in ('discarded', 'cancelled', 'indeterminate') or subsystem || '/' || key = any (repeat);
end $$;

-- Returns a job that must end before we can retry its run, as SUBSYSTEM/KEY, or null. There are two kinds:
-- - The job was asked to stop, and would end as cancelled after the retry.
-- - The job is part of a clean-up that has begun, and a clean-up must not run beside the other jobs.
create or replace function gaia.busy_job(the_run text) returns text
language sql stable as $$
    select min(job.subsystem || '/' || job.key)
    from (select * from gaia.job_family where run = the_run offset 0) family, gaia.job_by_key(family.subsystem, family.key) job
    where finished_at is null and (waits_for is distinct from 'jobs' or is_cleanup and exists (
        -- A waiting clean-up job also delays the retry if the job that enqueued it has succeeded, because it is about to start.
        select from gaia.dependencies_of(job.subsystem, job.key) dependency,
            gaia.job_by_key(dependency.upstream_subsystem, dependency.upstream_key) upstream
        where dependency.plan_token is not null and upstream.state = 'succeeded')
    ) and (
        (select ends_as is not null from gaia.step_summary(job.subsystem, job.key))
        or state = 'running' and exists (select from gaia.cancellation_by_key(job.subsystem, job.key))
        -- A clean-up job without an `always` dependency was enqueued or called by another clean-up job, so the clean-up has begun.
        or is_cleanup and (gaia.has_begun(job) or not exists (select from gaia.dependencies_of(job.subsystem, job.key) where always)))
$$;

-- Ends the cancellation of a run, and runs its discarded and cancelled jobs again, in the caller's transaction.
-- A job that a person has cancelled or dropped stays as it is.
-- The jobs in `repeat` run again with all their steps and with new idempotency keys, even if they have succeeded.
--   select * from gaia.retry_run('import-may', repeat => '{shop/import-may/tidy}');
-- `outcome` is 'retried'; 'unknown'; or 'busy' if nothing was changed, because `busy_job` must end first. That can be a job of
-- another tick, if the run is a tick of a schedule whose ticks must not overlap.
-- This can take the lock of a backlog, so commit at once.
create or replace function gaia.retry_run(
    run text, repeat text[] default '{}', out outcome text, out retried integer, out was_cancelled boolean, out busy_job text)
language plpgsql set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    the_run constant text := retry_run.run;
    stopped record;
begin
    perform gaia.check_run(the_run);
    select 'retried', 0, false, coalesce(repeat, '{}') into outcome, retried, was_cancelled, repeat;
    perform from gaia.run_cancellation where hash = gaia.text_hash(the_run) and lifted_at is null for update;
    if not found and not exists (select from gaia.jobs_of_run(the_run)) and not exists (select from gaia.dead_letters_of_run(the_run))
    then
        outcome := 'unknown';
        return;
    end if;
    perform gaia.lock_for_retry(array_agg(subsystem), array_agg(key)) from gaia.jobs_of_run(the_run) job
    where state in ('discarded', 'cancelled') or subsystem || '/' || key = any (repeat)
       or finished_at is null and not gaia.has_begun(job)
         and (repeat <> '{}' or exists (select from gaia.dependencies_of(job.subsystem, job.key) where always));
    stopped := gaia.stopped_in_run(the_run, repeat);
    perform gaia.hold_schedules(array[the_run]);
    busy_job := coalesce(gaia.busy_job(the_run), gaia.overlapping_job(the_run));
    if busy_job is not null then
        outcome := 'busy';
        return;
    end if;

    -- Until we commit, workers still cancel jobs that we cannot see. The leader retries those: see lifting.functions.sql.
    update gaia.run_cancellation set lifted_at = now(), sweep_at = now() where hash = gaia.text_hash(the_run) and lifted_at is null;
    was_cancelled := found;
    -- Cancelling the run added a row to gaia.cancellation for each running job. We delete these rows, unless the job is undoing its steps.
    -- Otherwise a job that has become indeterminate would be cancelled as soon as an operator resolves its step.
    delete from gaia.cancellation where ctid = any (array(
        select (select ctid from gaia.cancellation where subsystem = job.subsystem and key = job.key and not is_decision)
        from gaia.jobs_of_run(the_run) job, gaia.step_summary(job.subsystem, job.key) where was_cancelled and ends_as is null));
    retried := gaia.run_again(stopped.subsystems, stopped.keys, false, repeat, 'run again with its run');
    perform gaia.note_left_alone(the_run, stopped.subsystems, stopped.keys) where was_cancelled;
    -- Jobs that have not started may depend on the jobs that now run again, and must wait for them. Without `repeat`, only an
    -- `always` dependency can have been met by such a job. The leader would notice that too, but a worker could be faster.
    perform gaia.wait_again(array_agg(subsystem), array_agg(key)) from gaia.jobs_of_run(the_run) job
    where retried > 0 and finished_at is null and not gaia.has_begun(job)
      and (repeat <> '{}'
           or waits_for is distinct from 'jobs' and exists (select from gaia.dependencies_of(job.subsystem, job.key) where always));
end $$;
