-- When a new job can have the key of a stored one.

-- Whether a new job can reuse this job's key. That is allowed if the job was discarded before any claim, so that it has done nothing, and
-- no capability still needs it. An expired job keeps its key, so that a late repeat does not run.
create or replace function gaia.is_free(job gaia.job) returns boolean
language sql stable as $$
    select job.state = 'discarded' and job.claimed_at is null and gaia.why_ended(job.state, job.errors) not in ('expired', 'cycle')
        and not gaia.holds_key(job)
$$;

-- Deletes the given jobs if their keys can be reused (gaia.is_free), and returns how many. We also delete their rows in other tables, so
-- that the next job with the key does not inherit them.
create or replace function gaia.free_keys(subsystems text[], keys text[]) returns integer
language plpgsql as $$
declare
    the_subsystems pg_catalog.text[];
    the_keys pg_catalog.text[];
begin
    -- To avoid deadlocks, we lock the jobs before any other rows: see "The order of locks" in docs/architecture.md.
    select array_agg(subsystem), array_agg(key) into the_subsystems, the_keys
    from (
        select job.subsystem, job.key
        from unnest(subsystems, keys) as given (subsystem, key) join gaia.job using (subsystem, key)
        where gaia.is_free(job)
        order by job.subsystem, job.key
        for update of job
    ) locked;
    -- While we waited for a lock, a capability can have begun to need the job. Only a new statement sees that.
    if the_keys is not null then
        select array_agg(job.subsystem), array_agg(job.key) into the_subsystems, the_keys
        from unnest(the_subsystems, the_keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
        where gaia.is_free(job);
    end if;
    if the_keys is null then
        return 0;
    end if;
    delete from gaia.job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.discarded_job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.cancellation where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.scheduled_job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.waiter where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.unpublished where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    perform gaia.keys_freed(the_subsystems, the_keys);
    return cardinality(the_keys);
end $$;
