-- How a job that has ended runs again. The callers must have locked the jobs.

-- Whether we know that the last request of a job that has ended has had no effect: it has never run, or it was definitely refused. After a
-- timeout, a lost worker or a cancelled attempt we do not know, so a correction keeps the job's idempotency key (rule 1).
create or replace function gaia.was_refused(job gaia.job) returns boolean
language sql immutable as $$
    select coalesce((
        select error ->> 'kind' = 'permanent' and error ->> 'code' not in ('deadline', 'poison', 'cycle', 'cancelled')
            and (place = jsonb_array_length(job.errors) or not gaia.has_begun(job) or job.started_at = job.finished_at)
        from jsonb_array_elements(job.errors) with ordinality as entry (error, place)
        -- Skip what the ledger has noted while no handler ran.
        where not (error ->> 'kind' = 'retried' or error ->> 'kind' = 'cancelled' and not error ? 'claimed_at')
        order by place desc limit 1), job.claimed_at is null or job.started_at = job.finished_at and job.retried_at is null, false)
$$;

-- Decides the idempotency keys of jobs that are about to restart. The arguments are those of gaia.restart_jobs.
create or replace function gaia.revise_keys(subsystems text[], keys text[], payloads text[], repeated text[]) returns void
language plpgsql as $$
begin
    with revised as (
        insert into gaia.job_revision (subsystem, key, revisions, keeps_key)
        select job.subsystem, job.key,
            case when is_repeated or not keeps_key and was_refused then gaia.with_revision(revisions, '{""}') else revisions end,
            not is_repeated and (keeps_key or not was_refused)
        from (
            select *, subsystem || '/' || key = any (repeated) as is_repeated
            from unnest(subsystems, keys, payloads) as given (subsystem, key, new_payload)
        ) given, gaia.job_by_key(given.subsystem, given.key) job, gaia.job_revision_of(given.subsystem, given.key), gaia.was_refused(job)
        where is_repeated or new_payload is not null
        on conflict (key, subsystem) do update set revisions = excluded.revisions, keeps_key = excluded.keeps_key
        returning subsystem, key
    )
    select array_agg(subsystem), array_agg(key) into subsystems, keys from revised;
    perform gaia.attach(subsystems, keys);
end $$;

-- Erases the jobs that would name an erased person after their restart, and lists them as SUBSYSTEM/KEY. The arguments are those of
-- gaia.restart_jobs. A job in `shared` has its new payload already, without these people. A job in `cancelled` was for nobody else.
create or replace function gaia.screen_restarts(subsystems text[], keys text[], payloads text[], out shared text[], out cancelled text[])
language plpgsql as $$
declare
    named pg_catalog.record;
begin
    shared := '{}';
    cancelled := '{}';
    for named in
        select job, job.subsystem, job.key, state, rest
        from unnest(subsystems, keys, payloads) as given (subsystem, key, new_payload), gaia.job_by_key(given.subsystem, given.key) job,
            lateral (
                select gaia.without_erased(type, subject, coalesce(new_payload, payload))
                where subject is not null or exists (select from gaia.person_field where type = job.type) offset 0) screened (rest)
        where rest is distinct from coalesce(new_payload, payload)
    loop
        perform gaia.erase_job(named.job, named.rest);
        if named.rest is not null then
            shared := shared || (named.subsystem || '/' || named.key);
            continue;
        end if;
        cancelled := cancelled || (named.subsystem || '/' || named.key);
        -- An erasure leaves a success alone, but this job was about to start over.
        if named.state = 'succeeded' then
            perform gaia.cancel_erased(named.subsystem, named.key);
            update gaia.job set output = null where subsystem = named.subsystem and key = named.key;
        end if;
    end loop;
end $$;

-- Lets jobs that have ended run again, in the given order. Their attempts, age and deadline start from zero, and they no longer expire.
-- - note: the entry to add to their errors, from gaia.new_error.
-- - payloads: for each job a new payload, or null to keep the old one.
-- - repeated: the jobs that start over, as SUBSYSTEM/KEY. Each keeps its key, but the idempotency key that it sends to services changes.
-- An indeterminate job whose end was decided does not start again. It goes on ending.
create or replace function gaia.restart_jobs(
    subsystems text[], keys text[], note jsonb, payloads text[] default null, repeated text[] default '{}') returns void
language plpgsql as $$
declare
    screened pg_catalog.record;
begin
    perform gaia.forget_decoding(subsystems, keys), gaia.revise_keys(subsystems, keys, payloads, repeated);
    perform gaia.prepare_restart(array_agg(job.subsystem), array_agg(job.key))
    from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
    where not job.is_plain having count(*) > 0;
    screened := gaia.screen_restarts(subsystems, keys, payloads);
    with named as materialized (
        select given.*, job.is_plain, job.subsystem || '/' || job.key = any (screened.shared) as is_shared,
            ends_as is not null as is_ending, case
                when ends_as is not null then 'infinity'
                -- A job that has never started keeps the rest of its delay.
                when claimed_at is null and due_at > now() then due_at
                -- A job from SQL can have ended before the leader normalised its payload. It cannot be queued until then.
                when not is_normalised and new_payload is null then now() end as wait_end
        from unnest(subsystems, keys, payloads) as given (subsystem, key, new_payload)
        cross join gaia.job_by_key(given.subsystem, given.key) job
        left join lateral (select * from gaia.ending_of(job.subsystem, job.key) where not job.is_plain offset 0) ending on true
        where job.subsystem || '/' || job.key <> all (screened.cancelled)
    ), deadlines as (
        update gaia.job_deadline set deadline_at = null, expires_at = null
        where ctid = any (array(
            select (select ctid from gaia.job_deadline where key = named.key and subsystem = named.subsystem)
            from named where not is_plain))
    )
    update gaia.job
    set state = case when wait_end is null then 'queued' else 'scheduled' end, not_before = wait_end,
        token = token + 1, attempt = 0, crashes = 0, output = null, finished_at = null, progress = null,
        retried_at = case when is_ending then retried_at else now() end, waits_for = case when is_ending then 'step' end,
        due_at = null, aged_from = null, is_dropped = false,
        payload = case when is_shared then payload else coalesce(new_payload, payload) end, payload_hash = null,
        is_normalised = is_normalised or new_payload is not null,
        errors = gaia.with_error(
            errors, jsonb_build_object('attempt', attempt) || case when is_shared then gaia.without_message(note) else note end)
    from named where job.ctid = (select ctid from gaia.job where subsystem = named.subsystem and key = named.key);
    perform gaia.screen_jobs(subsystems, keys);
    -- The due times are a microsecond apart, so that the leader publishes the jobs in the given order.
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select job.subsystem, job.key, coalesce(nullif(not_before, now()), now() - (cardinality(keys) - number) * interval '1 microsecond'),
        -- A job for an erased person is cancelled instead. We then publish only its result.
        case when finished_at is null then 'scheduled' else 'answer' end
    from unnest(subsystems, keys) with ordinality as given (subsystem, key, number), gaia.job_by_key(given.subsystem, given.key) job
    on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = excluded.reason, worker = null, epoch = null;
end $$;
