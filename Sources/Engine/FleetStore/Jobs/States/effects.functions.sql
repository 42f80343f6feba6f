-- What else happens when a job is stored, changes its state, or is deleted. These are triggers, so that no statement can forget them.
-- They run with the owner's rights, because a role that can enqueue or cancel need not write the other tables.
--
-- None of them runs for a plain job: one that has no run and no caller, and succeeds. But PostgreSQL prepares the condition of each
-- trigger again for every statement. So there is one trigger for each event, and its condition is short.

create or replace function gaia.job_stored() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
    -- Signals can arrive before their job, and can have data of the erased person.
    if new.erased then
        perform gaia.erase_steps(new);
    end if;
    if new.finished_at is not null and new.state <> 'succeeded' then
        perform gaia.count_outcome(new.type, new.state);
    elsif new.finished_at is null and gaia.run_cancel_reason(new.run, false) is not null then
        -- Its run is cancelled, but this transaction may yet make it a clean-up job. So the leader decides after the commit.
        perform gaia.wake_later(new.subsystem, new.key);
    end if;
    return null;
end $$;
create or replace trigger job_stored after insert on gaia.job
for each row when (new.erased or new.run is not null or new.finished_at is not null) execute function gaia.job_stored();

create or replace function gaia.job_changed() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
    has_ended constant boolean := new.finished_at is not null;
    -- When a running job ends, only a completion keeps its token.
    is_completion constant boolean := old.state = 'running' and new.token = old.token;
begin
    -- Whoever stores the output of a step also updates its job. So this erases what later attempts and operators write, too.
    if new.erased then
        perform gaia.erase_steps(new);
    end if;
    -- An attempt from before a failover or a restore is over. It may have run at-most-once steps that the database has forgotten. So
    -- if the job runs again, it stops at each such step for an operator. That ends when the operator says that a step did not run.
    if old.state = 'running' and (new.token <> old.token or new.state not in ('running', 'succeeded')) and gaia.may_have_ended(old.token) then
        update gaia.job set steps_doubted = true where subsystem = new.subsystem and key = new.key;
    end if;
    if new.state = old.state then
        return null;
    end if;

    -- A retry puts the job in its old place in its group.
    if has_ended and new.state <> 'succeeded' and new.group_name is not null then
        update gaia.job set group_position = backlog.position from gaia.backlog
        where job.subsystem = new.subsystem and job.key = new.key and backlog.subsystem = new.subsystem and backlog.key = new.key;
    end if;
    if has_ended and (new.is_called or new.steps > 0 and new.state <> 'succeeded') then
        perform gaia.wake_relatives(new);
    end if;
    -- A completion wakes the dependent jobs in its own statement, which is cheaper.
    if has_ended <> (old.finished_at is not null) and not is_completion then
        perform gaia.wake_workflow(new.subsystem, new.key);
    end if;
    if new.state in ('discarded', 'indeterminate') or old.state = 'indeterminate' then
        perform gaia.note_failure(new, old.state);
    end if;
    -- The worker counts the success of an attempt. A job that has ended is counted again only if an operator resolves it.
    if (case old.state
        when 'running' then new.state = 'retrying' or has_ended and new.state <> 'succeeded'
        when 'indeterminate' then has_ended and new.errors -> -1 ->> 'code' is distinct from 'erased'
        else has_ended and old.finished_at is null end)
    then
        perform gaia.count_outcome(new.type, new.state);
    end if;
    return null;
end $$;
-- This is not "update of state", because an erasure cancels a job in another trigger.
create or replace trigger job_changed after update on gaia.job
for each row when (new.erased or case old.state
    when 'running' then new.token <> old.token or new.state <> 'running' and (new.state <> 'succeeded' or new.is_called)
    else new.state <> old.state and coalesce(old.finished_at, new.finished_at) is not null end)
execute function gaia.job_changed();

-- The next job with the same key must not get the old steps or the old log. Retention deletes thousands of jobs at a time, so this runs
-- once for a statement.
create or replace function gaia.jobs_deleted() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
    delete from gaia.step
    where ctid = any (array(
        select step.ctid from gone, lateral (select ctid from gaia.step where key = gone.key and subsystem = gone.subsystem offset 0) step
        where gone.steps > 0));
    delete from gaia.job_log
    where ctid = any (array(
        select line.ctid from gone, lateral (select ctid from gaia.job_log where key = gone.key and subsystem = gone.subsystem offset 0) line));
    return null;
end $$;
create or replace trigger jobs_deleted after delete on gaia.job referencing old table as gone
for each statement execute function gaia.jobs_deleted();

revoke execute on function gaia.job_stored, gaia.job_changed, gaia.jobs_deleted from public;
