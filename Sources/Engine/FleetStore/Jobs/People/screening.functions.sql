-- Keeps erased people out of the jobs that are stored or changed, and fills gaia.job_people.
--
-- A job that is for other people too can still run. A job that is only for erased people is cancelled, even if it has failed, so that
-- nobody can retry it. Only a succeeded job keeps its state. An erased job is never plain, because `SQL.succeed` does not screen outputs.

-- Returns new jobs as they may be stored, in the same order. `ids` are their subjects, and `declared_types` those of their types that
-- are in gaia.person_field. If both are null, there is nothing to screen.
create or replace function gaia.screen_new_jobs(jobs gaia.new_job[], ids text[], declared_types text[]) returns gaia.new_job[]
language plpgsql as $$
begin
    if declared_types is not null then
        ids := ids || array(select unnest(gaia.people_in(type, payload)) from unnest(jobs) where type = any (declared_types));
    end if;
    if cardinality(ids) > 1 then
        ids := array(select distinct unnest(ids));
    end if;
    ids := gaia.erased_among(ids);
    if ids = '{}' and declared_types is null then
        return jobs;
    end if;
    return array(select gaia.screen_new_job(job, (type = any (declared_types)) is true, ids) from unnest(jobs) job);
end $$;

-- The same for one job. is_declared: its type is in gaia.person_field.
create or replace function gaia.screen_new_job(job gaia.new_job, is_declared boolean, erased_ids text[]) returns gaia.new_job
language plpgsql as $$
declare
    the_subject constant pg_catalog.text := job.options ->> 'subject';
    rest pg_catalog.text;
begin
    job.erased := erased_ids <> '{}'
        and (case when is_declared then gaia.people_in(job.type, job.payload) end || the_subject) && erased_ids;
    job.is_attached := job.is_attached or is_declared or job.erased;
    if not job.erased then
        return job;
    end if;
    rest := gaia.without_erased(job.type, the_subject, job.payload);
    job.payload := coalesce(rest, '{}');
    if rest is null then
        job.options := gaia.erase_options(job) - '{subject,headers}'::text[];
        job.producer := null;
        job.state := 'cancelled';
        job.not_before := null;
        job.is_normalised := true;
    end if;
    return job;
end $$;

-- Call this for jobs that were just inserted, as gaia.screen_new_jobs has returned them.
create or replace function gaia.note_new_people(jobs gaia.new_job[]) returns void
language plpgsql as $$
begin
    insert into gaia.job_people (subsystem, key, people)
    select subsystem, key, people from unnest(jobs), gaia.person_hashes(gaia.people_in(type, payload)) people where people is not null;
    -- A request to cancel a job can have come before the job, and so can a signal. Both can name the person.
    update gaia.cancellation set reason = '(erased)'
    from unnest(jobs) job where job.erased and cancellation.subsystem = job.subsystem and cancellation.key = job.key;
    perform gaia.erase_attached(job), case when job.state = 'cancelled' then gaia.count_outcome(job.type, job.state) end
    from unnest(jobs) given, gaia.job_by_key(given.subsystem, given.key) job where given.erased;
end $$;

-- Call this for locked jobs after you have changed their payload or subject. It can cancel a job, and can move its ctid.
-- If retention has emptied a job's payload, only an erasure can have a reason to call this. So we erase that job completely.
create or replace function gaia.screen_jobs(subsystems text[], keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan as $$
declare
    named pg_catalog.record;
    erased_ids pg_catalog.text[];
begin
    with naming as materialized (
        select job.subsystem, job.key, details_removed, is_declared,
            case when is_declared then gaia.people_in(type, payload) end || subject::text as ids
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job,
            lateral (select exists (select from gaia.person_field where type = job.type) offset 0) field (is_declared)
        where subject is not null or is_declared
    )
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, bool_or(details_removed) as has_emptied,
        bool_or(is_declared) as has_declared, array(select distinct unnest(ids) from naming) as ids
    into named from naming;
    if named.keys is null then
        return;
    end if;
    erased_ids := gaia.erased_among(named.ids);
    if erased_ids <> '{}' or named.has_emptied then
        perform gaia.erase_job(job, case when not details_removed then gaia.without_erased(type, subject, payload) end)
        from unnest(named.subsystems, named.keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
        where details_removed or (gaia.people_in(type, payload) || subject::text) && erased_ids;
    end if;
    if named.has_declared or erased_ids <> '{}' then
        perform gaia.store_people(named.subsystems, named.keys);
    end if;
end $$;

-- Removes the erased people from a locked job. The trigger job_changed then calls gaia.erase_records.
-- - rest: its payload without them, or null if it was for nobody else. To give the job a new payload that names an erased person, pass what
--   is left of that payload. If you stored it first, change capture would see it.
create or replace function gaia.erase_job(locked gaia.job, rest text) returns void
language plpgsql as $$
begin
    if not locked.is_plain then
        perform gaia.prepare_erasure(locked, is_complete => rest is null);
    end if;
    update gaia.job
    set erased = true, is_plain = false, payload = coalesce(rest, '{}'), is_normalised = is_normalised or rest is null,
        payload_hash = case when details_removed then gaia.text_hash('{}') end,
        output = case when output is not null then 'null' end, progress = null, errors = gaia.without_messages(errors),
        subject = case when rest is not null then subject end, headers = case when rest is not null then headers end,
        producer = case when rest is not null then producer end
    where subsystem = locked.subsystem and key = locked.key;
    if rest is null and locked.state <> 'succeeded' then
        perform gaia.cancel_erased(locked.subsystem, locked.key);
    end if;
end $$;

-- Makes gaia.job_people agree with the payloads of locked jobs.
create or replace function gaia.store_people(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    with named as materialized (
        select distinct job.subsystem, job.key, is_plain, people
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job,
            gaia.person_hashes(gaia.people_in(type, payload)) people
    ), stored as (
        insert into gaia.job_people as earlier (subsystem, key, people) select subsystem, key, people from named where people is not null
        on conflict (key, subsystem) do update set people = excluded.people where earlier.people <> excluded.people
    ), removed as (
        delete from gaia.job_people
        where ctid = any (array(
            select (select ctid from gaia.job_people where key = named.key and subsystem = named.subsystem)
            from named where people is null and not is_plain))
    )
    select array_agg(subsystem), array_agg(key) into subsystems, keys from named where people is not null and is_plain;
    if keys is not null then
        perform gaia.attach(subsystems, keys);
    end if;
end $$;
