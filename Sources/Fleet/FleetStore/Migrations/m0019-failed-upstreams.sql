-- Jobs whose message a worker or a dispatcher has moved to gaia.dead. They are not in gaia.job, so without this note the jobs that wait
-- for them could not tell them from jobs that are still in a queue. A row in gaia.job with the same key counts instead of the note.
create table gaia.dead_letter (
    subsystem text not null,
    key text not null,
    at timestamptz not null default now(),
    -- When an operator deleted the message. That ends the dependencies that exist then. Later ones wait for a new job with the key.
    dropped_at timestamptz,
    primary key (subsystem, key)
);

-- 'waiting' or 'blocked' for a job that waits for other jobs, and null for any other.
create function gaia.wait_of(the_subsystem text, the_key text, not_before timestamptz) returns text
language sql stable as $$
    select case when not_before = gaia.never() then
        case when exists (select from gaia.dependency where subsystem = the_subsystem and key = the_key and state = 'blocked')
        then 'blocked' else 'waiting' end
    end
$$;

-- As before, but the new deadline does not include the time that the job waited before it was first due.
create or replace function gaia.replay(the_subsystem text, the_key text, the_payload text default null) returns text
language plpgsql as $$
declare
    found_state text;
begin
    if json_typeof(the_payload::json) <> 'object' then
        raise exception 'the payload of a job must be a JSON object' using errcode = 'invalid_parameter_value';
    end if;
    select state into found_state from gaia.job
    where subsystem = the_subsystem and key = the_key for no key update;
    if found_state is distinct from 'discarded' then
        return coalesce(found_state, 'unknown');
    end if;
    update gaia.job
    set state = 'queued', token = token + 1, attempt = 0, crashes = 0, output = null, finished_at = null,
        not_before = null, progress = null, replayed_at = now(),
        deadline_at = now() + (deadline_at - coalesce(replayed_at, due_at, created_at)),
        payload = coalesce(the_payload, payload),
        payload_hash = sha256(convert_to(coalesce(the_payload, payload), 'UTF8')),
        errors = gaia.with_error(errors, jsonb_build_object('kind', 'replayed', 'code', 'replayed', 'message',
            'run again by an operator' || case when the_payload is null then '' else ', with another payload' end,
            'attempt', attempt, 'worker', '', 'at', now()))
    where subsystem = the_subsystem and key = the_key;
    delete from gaia.discarded_job where subsystem = the_subsystem and key = the_key;
    -- An old request to cancel the job would end it again.
    delete from gaia.cancellation where subsystem = the_subsystem and key = the_key;
    insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, now(), 'answer')
    on conflict (subsystem, key) do update set due_at = now(), reason = 'answer', worker = null, epoch = null;
    perform pg_notify('gaia_scheduled_job', '');
    return 'replayed';
end $$;

-- The same change.
create or replace function gaia.resolve(
    the_subsystem text, the_key text, decision text, the_output text default null, the_reason text default ''
) returns text
language plpgsql as $$
declare
    found_state text;
begin
    if decision is null or decision not in ('succeeded', 'discarded', 'retry') then
        raise exception 'the decision must be succeeded, discarded or retry, not %', coalesce(decision, 'null')
            using errcode = 'invalid_parameter_value';
    end if;
    -- Fails if it is not JSON, because it becomes part of the job's result.
    perform the_output::json;
    select state into found_state from gaia.job
    where subsystem = the_subsystem and key = the_key for no key update;
    if found_state is distinct from 'indeterminate' then
        return coalesce(found_state, 'unknown');
    end if;
    update gaia.job
    set state = case decision when 'retry' then 'queued' else decision end,
        token = token + 1,
        crashes = 0,
        -- The lost attempt was not the job's fault, so it gets another one.
        attempts_max = case decision when 'retry' then greatest(attempts_max, attempt + 1) else attempts_max end,
        output = case decision when 'succeeded' then coalesce(the_output, 'null') end,
        finished_at = case decision when 'retry' then null else now() end,
        -- As for a replayed job, the time to its deadline starts again.
        replayed_at = case decision when 'retry' then now() else replayed_at end,
        deadline_at = case decision when 'retry' then now() + (deadline_at - coalesce(replayed_at, due_at, created_at))
            else deadline_at end,
        errors = gaia.with_error(errors, jsonb_build_object('kind', 'resolved', 'code', 'resolved', 'message',
            left('resolved by an operator: ' || decision || coalesce(', ' || nullif(the_reason, ''), ''), 500),
            'attempt', attempt, 'worker', '', 'at', now()))
    where subsystem = the_subsystem and key = the_key;
    if decision = 'retry' then
        -- An old request to cancel the job would end it again.
        delete from gaia.cancellation where subsystem = the_subsystem and key = the_key;
    end if;
    insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, now(), 'answer')
    on conflict (subsystem, key) do update set due_at = now(), reason = 'answer', worker = null, epoch = null;
    perform pg_notify('gaia_scheduled_job', '');
    return 'resolved';
end $$;

-- As before, and it refuses an unknown subsystem. Otherwise the job would wait for a week.
create or replace function gaia.add_dependencies(the_subsystem text, the_key text, after jsonb) returns boolean
language plpgsql as $$
declare
    subsystems text[];
    keys text[];
    flags boolean[];
    unknown text;
begin
    select array_agg(u.subsystem), array_agg(u.key), array_agg(u.always) into subsystems, keys, flags from gaia.upstreams(after) u;
    select s into unknown from (select distinct unnest(subsystems)) u (s) where not exists (select from gaia.subsystem where name = s);
    if found then
        raise exception '''after'' names a job of the subsystem ''%'', which does not exist', unknown
            using errcode = 'invalid_parameter_value', hint = 'write SUBSYSTEM/KEY, also if the key contains a slash';
    end if;
    if gaia.waits_for(subsystems, keys, the_subsystem, the_key) then
        return false;
    end if;
    insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always)
    select the_subsystem, the_key, u.* from unnest(subsystems, keys, flags) as u (subsystem, key, always)
    order by u.subsystem, u.key
    on conflict do nothing;
    return true;
end $$;

-- As before, but it finds the next open dependency without reading those that are met.
create or replace function gaia.settle_dependencies(the_subsystem text, the_key text, subsystems text[], keys text[], verdicts text[])
returns boolean
language plpgsql as $$
declare
    job record;
    cause record;
    edge record;
    is_waiting boolean;
    was_blocked boolean;
    release_at timestamptz;
begin
    select j.type, j.subject, j.not_before, j.due_at into job
    from gaia.job j where j.subsystem = the_subsystem and j.key = the_key for no key update skip locked;
    if not found and exists (select from gaia.job where subsystem = the_subsystem and key = the_key) then
        return false;
    end if;
    is_waiting := job.not_before is not distinct from gaia.never();

    select u.subsystem || '/' || u.key as upstream, u.verdict into cause
    from unnest(subsystems, keys, verdicts) as u (subsystem, key, verdict)
    where u.verdict in ('cancelled', 'dropped', 'absent', 'blocked')
    order by u.verdict = 'blocked'
    limit 1;
    if is_waiting and cause.verdict <> 'blocked' then
        perform gaia.cancel(the_subsystem, the_key, format('it waited for %s, which %s', cause.upstream, case cause.verdict
            when 'cancelled' then 'was cancelled' when 'dropped' then 'failed and was dropped'
            else 'did not arrive within a week' end));
        return true;
    end if;

    was_blocked := exists (select from gaia.dependency where subsystem = the_subsystem and key = the_key and state = 'blocked');
    -- Row by row: as a join, PostgreSQL could read all dependencies of the job for each page.
    for edge in select * from unnest(subsystems, keys, verdicts) as u (subsystem, key, verdict) loop
        update gaia.dependency set state = case when is_waiting then edge.verdict else 'closed' end, since = now()
        where (subsystem, key, upstream_subsystem, upstream_key) = (the_subsystem, the_key, edge.subsystem, edge.key)
          and state not in ('met', 'closed');
    end loop;
    if not is_waiting then
        return true;
    end if;
    if cause.verdict = 'blocked' and not was_blocked then
        insert into gaia.outbox (topic, type, subject, data)
        values ('job.blocked', 'job.blocked', the_key, jsonb_strip_nulls(jsonb_build_object(
            'job', job.type, 'key', the_key, 'for', job.subject, 'upstream', cause.upstream)));
    end if;

    -- From the end, because the leader works from the start. During a long transaction the index keeps the entries of met rows.
    perform from gaia.dependency where subsystem = the_subsystem and key = the_key and state in ('waiting', 'blocked')
    order by upstream_subsystem desc, upstream_key desc limit 1;
    if not found then
        release_at := greatest(now(), job.due_at);
        update gaia.job
        set not_before = release_at, due_at = null,
            deadline_at = release_at + extract(epoch from deadline_at - not_before) * interval '1 second'
        where subsystem = the_subsystem and key = the_key;
        -- A parked repeat may have added the row.
        insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, release_at, 'scheduled')
        on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = 'scheduled', worker = null, epoch = null;
        perform pg_notify('gaia_scheduled_job', '');
    end if;
    return true;
end $$;
