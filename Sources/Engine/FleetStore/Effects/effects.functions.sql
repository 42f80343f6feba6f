-- What else happens when a job is stored, changes its state, or is deleted. These are triggers, so that no statement can forget them.
--
-- Most jobs belong to no run, are not called by another job, and succeed. No trigger fires for them. But PostgreSQL still prepares each
-- trigger's condition for every statement. So we have only one trigger for each event, and keep its condition short.

create or replace function gaia.job_stored() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
begin
    -- If the job is for an erased person, we erase the signals that arrived before it, because they can contain that person's data.
    if new.erased then
        perform gaia.erase_steps(new);
    end if;
    if new.kept_as <> gaia.kept_as(new) then
        perform gaia.refile_jobs(new.subsystem, array[new.key]);
    end if;
    if new.finished_at is not null and new.state <> 'succeeded' then
        perform gaia.count_outcome(new.type, new.state);
    elsif new.finished_at is null and gaia.run_cancel_reason(new.run, false) is not null then
        -- The job's run is cancelled. We cannot cancel the job yet, because this transaction may still make it a clean-up job, which
        -- must run anyway. So we ask the leader to decide after the commit.
        perform gaia.wake_later(new.subsystem, new.key);
    end if;
    return null;
end $$;
create or replace trigger job_stored after insert on gaia.job
for each row when (new.erased or new.run is not null or new.finished_at is not null) execute function gaia.job_stored();

create or replace function gaia.job_changed() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    has_ended constant boolean := new.finished_at is not null;
    -- A worker's completion keeps the token. Every other way to end a running job raises it.
    is_completion constant boolean := old.state = 'running' and new.token = old.token;
begin
    -- A step's output can still be stored after the job was erased. Storing it always updates the job's row, so we erase the output here.
    if new.erased then
        perform gaia.erase_steps(new);
    end if;
    -- The attempt that is ending began before a failover or a restore, so the database may have forgotten some of its steps. We flag the
    -- job. If it runs again, it stops before each step that must not be repeated, until an operator confirms that the step did not run.
    if old.state = 'running' and (new.token <> old.token or new.state not in ('running', 'succeeded'))
        and gaia.may_have_ended(old.token)
    then
        update gaia.job set steps_doubted = true, undos_doubted = undos_doubted or gaia.may_have_lost_steps(old.token)
        where subsystem = new.subsystem and key = new.key;
    end if;
    if new.state = old.state then
        return null;
    end if;

    -- Update the job's retention time if its new state has a different one, or if it has ended and no retention time runs for it yet.
    if new.kept_as <> gaia.kept_as(new) or has_ended and new.kept_from is null then
        perform gaia.refile_jobs(new.subsystem, array[new.key]);
    end if;
    -- A job of a group has ended without success. Remember its place in the group, so that a retry can put it there again.
    if has_ended and new.state <> 'succeeded' and new.group_name is not null then
        update gaia.job set group_position = backlog.position from gaia.backlog
        where job.subsystem = new.subsystem and job.key = new.key and backlog.subsystem = new.subsystem and backlog.key = new.key;
    end if;
    -- The job has ended, so we wake the jobs that called it, and withdraw its waits. A caller may also be waiting to stop a job that was
    -- indeterminate.
    if (has_ended or old.state = 'indeterminate') and (new.is_called or new.steps > 0 and new.state <> 'succeeded') then
        perform gaia.wake_relatives(new);
    end if;
    -- The job has ended or was restarted, so we have the leader check its dependents. `SQL.succeed` and `SQL.complete` do so themselves.
    if has_ended <> (old.finished_at is not null) and not is_completion then
        perform gaia.wake_workflow(new.subsystem, new.key);
    end if;
    if new.state in ('discarded', 'indeterminate') or old.state = 'indeterminate' or new.ends_as is not null then
        perform gaia.note_failure(new, old.state);
    end if;
    if gaia.output_error(new.state, new.errors) is not null then
        insert into gaia.missing_output (subsystem, key, type) values (new.subsystem, new.key, left(new.type, 120))
        on conflict (subsystem, key) do update set at = now();
    end if;
    -- Count the outcome for the history. We skip successful attempts, because workers count those themselves. A job that had already ended
    -- is counted again only if it was indeterminate and an operator has decided its outcome.
    if (case old.state
        when 'running' then new.state = 'retrying' or has_ended and new.state <> 'succeeded'
        when 'indeterminate' then has_ended and gaia.why_ended(new.state, new.errors) <> 'erased'
        -- A job that has wound down because it was dropped was counted when it failed.
        else has_ended and old.finished_at is null and not (new.is_dropped and (gaia.last_error(new.errors)).kind <> 'resolved') end)
    then
        perform gaia.count_outcome(new.type, new.state);
    end if;
    return null;
end $$;
-- We cannot use "after update of state". An erasure changes the state inside another trigger, and that form would not fire for it.
create or replace trigger job_changed after update on gaia.job
for each row when (new.erased or case old.state
    when 'running' then new.token <> old.token
        or new.state <> 'running' and (new.state <> 'succeeded' or new.is_called or new.kept_from is null or new.output is null)
    else new.state <> old.state and coalesce(old.finished_at, new.finished_at) is not null end)
execute function gaia.job_changed();

-- Deletes the steps and the log of deleted jobs, so that the next job with the same key does not get them. Retention deletes thousands
-- of jobs at a time, so this runs once for each statement.
create or replace function gaia.jobs_deleted() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    batch record;
begin
    for batch in
        select subsystem, array_agg(key) as keys, array_agg(key) filter (where steps > 0) as keys_with_steps from gone group by subsystem
    loop
        delete from gaia.step where key = any (batch.keys_with_steps) and subsystem = batch.subsystem;
        delete from gaia.job_log where key = any (batch.keys) and subsystem = batch.subsystem;
        delete from gaia.missing_output where key = any (batch.keys) and subsystem = batch.subsystem;
    end loop;
    return null;
end $$;
create or replace trigger jobs_deleted after delete on gaia.job referencing old table as gone
for each statement execute function gaia.jobs_deleted();
