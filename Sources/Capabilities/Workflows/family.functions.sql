-- How to find a job's run, parent and children.

create or replace function gaia.job_family_of(the_subsystem text, the_key text) returns setof gaia.job_family
language sql stable as $$
    select the_subsystem, the_key, created_at, run, is_cleanup is true, outlived is true, parent_subsystem, parent_key, parent_created_at,
        is_planned is true, planned_in, has_own_run is true, has_own_subject is true, is_called is true, is_child is true
    from (select) job left join (select * from gaia.job_family where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;

-- Gives locked jobs a row in gaia.job_family if they have none, so that you can update it.
create or replace function gaia.provide_families(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    insert into gaia.job_family (subsystem, key, created_at)
    select job.subsystem, job.key, job.created_at
    from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
    on conflict do nothing;
    if found then
        perform gaia.attach(subsystems, keys);
    end if;
end $$;

-- Returns the job that has enqueued or called this one, unless retention has deleted it. A newer job with its key does not count.
create or replace function gaia.parent_of(child gaia.job) returns setof gaia.job
language sql stable as $$
    select parent.* from gaia.job_family_of(child.subsystem, child.key) family, gaia.job_by_key(parent_subsystem, parent_key) parent
    where parent.created_at = parent_created_at
$$;

-- Returns the jobs that this job has created, by enqueueing or calling them.
create or replace function gaia.children_of(parent gaia.job) returns setof gaia.job
language sql stable as $$
    select child.*
    from (
        select subsystem, key from gaia.job_family
        where parent_subsystem || '/' || parent_key = parent.subsystem || '/' || parent.key and parent_key is not null
          and parent_created_at = parent.created_at
        offset 0
    ) family, gaia.job_by_key(family.subsystem, family.key) child
$$;

-- Returns the request that cancels the jobs of a run, if it applies to this job. PostgreSQL inlines it.
create or replace function gaia.cancellation_of_run(the_run text, is_cleanup boolean) returns table (reason text)
language sql stable as $$
    select reason from gaia.run_cancellation
    where hash = gaia.text_hash(the_run) and lifted_at is null and (includes_cleanup or not is_cleanup) offset 0
$$;

-- Returns why the job's run was cancelled, or null if no cancellation applies to the job. `strict` skips the call for a job without a run.
create or replace function gaia.run_cancel_reason(the_run text, is_cleanup boolean) returns text
language plpgsql stable strict as $$
begin
    return (select reason from gaia.cancellation_of_run(the_run, is_cleanup));
end $$;

-- Whether any job of this run is still within its retention time. We check the newest job first, since its time is likely to end last.
-- old_places: rows of gaia.job_family that count as outlived, although they are not marked.
create or replace function gaia.is_run_kept(the_run text, old_places tid[]) returns boolean
language plpgsql stable as $$
begin
    perform from gaia.job_family where run = the_run and not outlived and ctid <> all (old_places) order by created_at desc limit 1;
    return found;
end $$;

drop trigger if exists notify on gaia.run_cancellation;
create constraint trigger notify after insert or update of includes_cleanup on gaia.run_cancellation initially deferred
for each row execute function gaia.notify_at_commit('gaia_control');
