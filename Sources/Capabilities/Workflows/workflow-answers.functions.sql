-- What workflows answer when the door asks about a job: see Door.swift.

-- Stores the runs of new jobs. If a job's run is cancelled, we cannot cancel the job yet: this transaction may still make it a clean-up
-- job, which must run anyway. So we ask the leader to decide after the commit.
create or replace function gaia.store_families(jobs gaia.new_job[]) returns void
language plpgsql as $$
declare
    is_any_cancelled boolean;
begin
    with stored as (
        insert into gaia.job_family (subsystem, key, created_at, run)
        select subsystem, key, now(), options ->> 'run' from unnest(jobs) where options ? 'run'
        returning run
    )
    -- If no run is cancelled, we need not hash the names.
    select true into is_any_cancelled from stored, gaia.cancellation_of_run(stored.run, false)
    where exists (select from gaia.run_cancellation) limit 1;
    if is_any_cancelled then
        insert into gaia.wake (subsystem, key)
        select subsystem, key from unnest(jobs)
        where case when gaia.run_cancel_reason(options ->> 'run', false) is not null then gaia.is_unfinished(subsystem, key) end;
    end if;
end $$;

create or replace function gaia.names_cancelled_run(options text[]) returns boolean
language plpgsql stable as $$
begin
    return exists (select from unnest(options) given, gaia.cancellation_of_run(given::jsonb ->> 'run', false));
end $$;

create or replace function gaia.family_options(the_subsystem text, the_key text) returns table (options jsonb)
language sql stable as $$ select jsonb_build_object('run', run) from gaia.job_family_of(the_subsystem, the_key) $$;

-- Whether a job has a parent that has not named a subject for it. Release 0.1.0 did not set has_own_subject. For its children, a parent
-- with another subject shows that one was named.
create or replace function gaia.has_parents_subject(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    return (select parent_key is not null and not has_own_subject from gaia.job_family_of(job.subsystem, job.key))
        and not exists (select from gaia.parent_of(job) parent where parent.subject is distinct from job.subject);
end $$;

-- Like gaia.wake_dependents, for a batch of jobs.
create or replace function gaia.wake_dependents_of(subsystems text[], keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan as $$
begin
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select dependency.* from unnest(subsystems, keys) as given (subsystem, key), lateral (
        select subsystem, key, upstream_subsystem, upstream_key from gaia.dependencies_on(given.subsystem || '/' || given.key)
        where progress <> 'done' limit 1000) dependency;
end $$;

-- If a job has ended or runs again, we ask the leader to check its workflow. A job that runs again also keeps its run from retention.
create or replace function gaia.follow_change(old gaia.job, new gaia.job) returns void
language plpgsql as $$
begin
    -- A worker's completion keeps the token, and calls gaia.wake_dependents_of. Every other way to end a running job raises the token.
    if (old.finished_at is null) = (new.finished_at is null) or old.state = 'running' and new.token = old.token then
        return;
    end if;
    if new.finished_at is null then
        update gaia.job_family set outlived = false where key = new.key and subsystem = new.subsystem and outlived;
    end if;
    perform gaia.wake_workflow(new.subsystem, new.key);
end $$;

-- Takes a job out of its run, and forgets its parent.
create or replace function gaia.erase_family(job gaia.job) returns void
language plpgsql as $$
declare
    the_run constant pg_catalog.text := (select run from gaia.job_family_of(job.subsystem, job.key));
begin
    update gaia.job_family set run = null, parent_subsystem = null, parent_key = null, parent_created_at = null, planned_in = null
    where key = job.key and subsystem = job.subsystem;
    -- A run's name can contain a person's id. When we erase the last job of a run, we also remove the name from its cancellation.
    update gaia.run_cancellation set run = null, reason = '(erased)'
    where hash = gaia.text_hash(the_run) and not exists (select from gaia.job_family where run = the_run);
end $$;

-- The next job with the key of a deleted job must not wait for what that job waited for. But other jobs can still wait for the key.
create or replace function gaia.delete_families(the_subsystem text, keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan as $$
begin
    delete from gaia.job_family where key = any (keys) and subsystem = the_subsystem;
    delete from gaia.dependency
    where ctid = any (array(
        select locked.ctid from unnest(keys) as given (key), lateral (
            select ctid from gaia.dependency where subsystem = the_subsystem and key = given.key for update) locked));
    perform gaia.ask_to_watch(array_agg(the_subsystem), array_agg(given.key)) from unnest(keys) as given (key)
    where exists (select from gaia.dependencies_on(the_subsystem || '/' || given.key) where progress <> 'done' offset 0);
end $$;
