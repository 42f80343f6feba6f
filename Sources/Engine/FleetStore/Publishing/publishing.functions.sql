-- How a job's row becomes a delivery.

-- Returns the options that a delivery of a stored job has, or null if there are none. The ledger applies the others itself. In a message,
-- an expiry would let the broker drop it, and would make the worker store the job again.
create or replace function gaia.delivered_part(options jsonb) returns jsonb
language sql immutable as $$
    select nullif(options - '{max_attempts,deadline_ms,expires_at,debounce_ms,debounce_max_ms}'::text[], '{}')
$$;

-- Stores the canonical payloads of jobs that were enqueued from SQL: see `SQL.normalise`. Each array has one element for each job.
-- Returns the payloads as stored, because a person may have been erased since the leader read them.
create or replace function gaia.normalise_jobs(subsystems text[], keys text[], payloads text[], codes text[], flaws text[])
returns table (subsystem text, key text, payload text)
language plpgsql rows 10 as $$
#variable_conflict use_column
declare
    can_name_people boolean;
begin
    with normalised as (
        update gaia.job
        set payload = coalesce(given.payload, job.payload), payload_hash = null, is_normalised = true,
            backoff = case when code is null then backoff end
        from (
            select * from unnest(subsystems, keys, payloads, codes, flaws) as given (subsystem, key, payload, code, flaw)
            cross join lateral (
                select from gaia.job where subsystem = given.subsystem and key = given.key for no key update skip locked) locked
        ) given
        where job.subsystem = given.subsystem and job.key = given.key
          and (not is_normalised or code is not null and state in ('scheduled', 'queued', 'retrying'))
        returning job.subsystem, job.key, job.type, job.subject, code, flaw
    )
    select array_agg(subsystem), array_agg(key), array_agg(code), array_agg(flaw),
        count(subject) > 0 or exists (select from gaia.person_field where type = any (array(select distinct type from normalised)))
    into subsystems, keys, codes, flaws, can_name_people from normalised;
    if can_name_people then
        perform gaia.screen_jobs(subsystems, keys);
    end if;
    return query
    select job.subsystem, job.key, case when state <> 'discarded' and (code is null or finished_at is not null) then job.payload end
    from unnest(subsystems, keys, codes) as given (subsystem, key, code), gaia.job_by_key(given.subsystem, given.key) job;
    if array_remove(codes, null) <> '{}' then
        -- We need not publish the result: the job's scheduled row is still due, so a worker will get its message and publish the result.
        perform gaia.end_job(subsystem, key, 'discarded', gaia.new_error('permanent', code, flaw), publishes => false)
        from unnest(subsystems, keys, codes, flaws) as given (subsystem, key, code, flaw)
        where case when code is not null then gaia.is_unfinished(subsystem, key) end;
    end if;
end $$;
