-- What retention does to the jobs that can go. retention.functions.sql has the overview.

-- Deletes locked jobs and their rows in other tables. The trigger jobs_deleted deletes their logs, and what is attached to them.
create or replace function gaia.delete_jobs(the_subsystem text, keys text[]) returns void
language plpgsql strict as $$
declare
    places constant pg_catalog.tid[] := gaia.places_of_jobs(the_subsystem, keys);
begin
    with gone as (
        delete from gaia.job where ctid = any (places)
        -- A step without an undo has no row while it runs. So a job that was interrupted may have run one that we do not know.
        returning subsystem, key, created_at, not is_plain and (select has_begun from gaia.has_begun_steps(job.subsystem, job.key))
            or state <> 'succeeded' and not gaia.has_never_run(job) as may_have_steps
    ), used_keys as (
        -- The revision is not random, so that it is the same if a failover makes us delete the job twice.
        insert into gaia.noted_key (hash, reason, revision)
        select distinct on (1) gaia.key_hash(subsystem, key), 'used', 100000000 + abs(gaia.microseconds(created_at)) % 900000000
        from gone where may_have_steps order by 1
        on conflict (hash, reason) do update set revision = excluded.revision, noted_at = now()
    ), sorted as (
        select * from gone order by subsystem, key
    ), cancellations as (
        -- The next job with this key must not be cancelled by an old request.
        delete from gaia.cancellation using sorted where cancellation.subsystem = sorted.subsystem and cancellation.key = sorted.key
    ), discarded as (
        delete from gaia.discarded_job using sorted where discarded_job.subsystem = sorted.subsystem and discarded_job.key = sorted.key
    ), dead_letters as (
        -- An earlier message with this key may have been dead-lettered. This job has replaced it.
        delete from gaia.dead_letter using sorted where dead_letter.subsystem = sorted.subsystem and dead_letter.key = sorted.key
    )
    delete from gaia.unpublished where key = any (keys) and subsystem = the_subsystem;
    perform gaia.delete_signals(the_subsystem, keys);
    -- Otherwise a retry of the next job with the key would run these dependents again, or count their on_failure jobs as its own.
    update gaia.dependency set is_detached = true
    where ctid = any (array(
        select locked.ctid from unnest(keys) given, lateral (
            select ctid from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || given
              and not gaia.is_unfinished(dependency.subsystem, dependency.key)
            for update skip locked) locked));
    perform gaia.delete_waiters(array_agg(subsystem), array_agg(key), array_agg(reply_to), array_agg(correlation_id))
    from gaia.waiter where key = any (keys) and subsystem = the_subsystem;
end $$;

-- Removes the payloads, outputs, steps and logs of locked jobs.
create or replace function gaia.remove_details(the_subsystem text, keys text[]) returns void
language plpgsql strict as $$
declare
    places constant tid[] := gaia.places_of_jobs(the_subsystem, keys);
    attached text[];
begin
    with logs as (
        delete from gaia.job_log where key = any (keys) and subsystem = the_subsystem
    ), emptied as (
        update gaia.job
        set details_removed = true, payload = '', output = null, progress = null,
            headers = case when headers is not null or not erased then gaia.hashed_headers(type, headers) end,
            -- If a feature such as Memory has already blanked the payload, only the stored hash still describes the original.
            payload_hash = case when payload_hash is not null and payload_hash <> gaia.text_hash(payload) then payload_hash
                else gaia.content_hash(payload) end
        where ctid = any (places)
        returning key, is_plain
    )
    select array_agg(key) into attached from emptied where not is_plain;
    perform gaia.empty_signals(the_subsystem, keys), gaia.remove_steps(the_subsystem, attached);
    update gaia.kept_job filed
    set kept_as = 'succeeded', kept_from = (select finished_at from gaia.job_by_key(filed.subsystem, filed.key)), reviews = 0
    where key = any (attached) and subsystem = the_subsystem;
end $$;
