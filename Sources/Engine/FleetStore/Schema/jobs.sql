-- The rules that all statements about jobs and job types share, and the triggers of their tables.

-- Identifies the cause of a failure by the job's type, the error's code, and its message without the parts that differ from job
-- to job: quoted text, long hexadecimal words, and numbers.
create or replace function gaia.fingerprint(type text, code text, message text) returns text
language sql immutable as $$
    select left(encode(sha256(convert_to(
        type || chr(10) || code || chr(10) || left(
            regexp_replace(
                regexp_replace(
                    regexp_replace(message, '''[^'']*''|"[^"]*"', '…', 'g'),
                    '\m[0-9a-f]{4,}(-?[0-9a-f]{4,})+\M', '#', 'gi'),
                '[0-9]+', '#', 'g'),
            300), 'UTF8')), 'hex'), 8)
$$;

-- Adds a discarded job to gaia.discarded_job. A trigger does this, so no statement can forget it.
create or replace function gaia.note_discarded_job() returns trigger language plpgsql as $$
declare
    error jsonb := new.errors -> -1;
begin
    -- An operator decided this, so no operator has to look at it.
    if error ->> 'kind' = 'resolved' then
        return null;
    end if;
    insert into gaia.discarded_job (subsystem, key, type, fingerprint, kind, code, message, attempt, worker)
    values (
        new.subsystem, new.key, new.type,
        gaia.fingerprint(new.type, coalesce(error ->> 'code', ''), coalesce(error ->> 'message', '')),
        coalesce(error ->> 'kind', ''), coalesce(error ->> 'code', ''), left(coalesce(error ->> 'message', ''), 1000),
        coalesce((error ->> 'attempt')::integer, new.attempt), coalesce(error ->> 'worker', ''))
    on conflict (subsystem, key) do update
    set type = excluded.type, fingerprint = excluded.fingerprint, kind = excluded.kind, code = excluded.code,
        message = excluded.message, attempt = excluded.attempt, worker = excluded.worker, at = now();
    return null;
end $$;
create or replace trigger job_discarded after update of state on gaia.job
    for each row when (new.state = 'discarded' and old.state <> 'discarded') execute function gaia.note_discarded_job();

-- A cancelled job keeps the time of its end, even if an update clears it.
create or replace function gaia.keep_end() returns trigger
language plpgsql as $$
begin
    new.finished_at := coalesce(old.finished_at, now());
    return new;
end $$;
create or replace trigger job_end before update on gaia.job
for each row when (new.state = 'cancelled' and new.finished_at is null) execute function gaia.keep_end();
revoke execute on function gaia.keep_end from public;

-- A deadline starts when a worker first claims the job. So a delay, a pause, a backlog or an upstream job does not use it up. To
-- start it again, as a replay does, clear deadline_at.
create or replace function gaia.start_deadline() returns trigger
language plpgsql as $$
begin
    new.deadline_at := now() + new.deadline;
    return new;
end $$;
create or replace trigger job_deadline before insert or update on gaia.job
for each row when (new.deadline is not null and new.deadline_at is null and new.state = 'running')
execute function gaia.start_deadline();
revoke execute on function gaia.start_deadline from public;

-- A time inside a JSON document, in the form of all other times. PostgreSQL would write it in the session's time zone.
create or replace function gaia.time_text(moment timestamptz) returns text
language sql stable as $$ select to_char(moment at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') $$;

-- Adds an error to a job's errors. Of more than 50 it keeps the first 49 and the last: some jobs fail without end, such as one
-- that is throttled every minute, and each update copies them all.
create or replace function gaia.with_error(errors jsonb, error jsonb) returns jsonb
language sql immutable as $$
    select case when jsonb_array_length(errors) < 50 then errors || error else (errors - 1) || error end
$$;

-- The error of a job that ended, or lost its worker, without a report from a handler.
create or replace function gaia.error_of(
    the_subsystem text, the_key text, becomes text, the_attempt integer, lost_worker bigint) returns jsonb
language sql stable as $$
    select jsonb_build_object(
        'kind', case becomes
            when 'cancelled' then 'cancelled' when 'indeterminate' then 'unsafe'
            when 'discarded' then 'permanent' else 'transient' end,
        'code', case becomes
            when 'cancelled' then 'cancelled' when 'discarded' then 'poison' else 'worker-lost' end,
        'message', case becomes
            when 'cancelled' then coalesce(
                (select c.reason from gaia.cancellation c where c.subsystem = the_subsystem and c.key = the_key),
                'cancelled')
            when 'indeterminate' then
                'its worker was lost while it ran, and the job must not be repeated; decide with: gaia job resolve'
            when 'discarded' then
                'its worker was lost three times, the last time while it ran only this job'
            else 'its worker was lost while it ran' end,
        'attempt', the_attempt,
        'worker', coalesce((select w.name from gaia.worker w where w.id = lost_worker), ''),
        'at', gaia.time_text(now()))
$$;

-- Whether an epoch has not ended.
create or replace function gaia.epoch_lives(the_worker bigint, the_epoch integer) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.worker w where w.id = the_worker and w.epoch = the_epoch and w.state <> 'gone');
end $$;

-- Whether a job can start: it is queued, it is due, or its worker was lost.
create or replace function gaia.is_takeable(j gaia.job) returns boolean
language sql stable as $$
    select j.payload_hash is not null and case j.state
        when 'queued' then true
        when 'running' then not gaia.epoch_lives(j.worker, j.epoch)
        else j.finished_at is null and j.not_before <= now() end
$$;

-- Whether a worker has begun another epoch after this one.
create or replace function gaia.has_survived(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select exists (
        select from gaia.worker w
        where w.id = the_worker and (w.state <> 'gone' and w.epoch > the_epoch or w.epoch > the_epoch + 1))
$$;

-- How many workers the job has taken down, including the one that was just lost. Only workers count that were lost while they ran
-- the job and have begun no epoch since. A worker that was only cut off comes back, and its job is not to blame.
create or replace function gaia.crashes_of(j gaia.job) returns smallint
language sql stable as $$
    select (
        case when gaia.has_survived(j.worker, j.epoch) then 0 else 1 end
        + case when j.crashes = 0 then 0 else least(j.crashes, (
            select count(*)
            from jsonb_array_elements(j.errors) e
            where e ? 'lost' and not gaia.has_survived(
                split_part(e ->> 'lost', '/', 1)::bigint, split_part(e ->> 'lost', '/', 2)::integer))) end)::smallint
$$;

-- The state that a claim gives a job: normally 'running'. `wanted` is the state that the worker would write: 'cancelled' if there
-- is a request to cancel the job.
create or replace function gaia.claimed_state(j gaia.job, wanted text, me bigint, my_epoch integer) returns text
language sql stable as $$
    select case
        when wanted = 'cancelled' then 'cancelled'
        when j.state <> 'running' then 'running'
        -- This epoch's own claim lost its answer, so the job has not run.
        when j.worker = me and j.epoch = my_epoch and (j.repeatable or not gaia.may_have_ended(j.token)) then 'running'
        when not j.repeatable then 'indeterminate'
        when j.alone and not gaia.has_survived(j.worker, j.epoch) then 'discarded'
        else 'running'
    end
$$;

-- A job that was discarded before any worker claimed it has done nothing, so it does not use up its key. This deletes such jobs
-- with their other rows, and does not change any other job. Waiters are deleted too: they must not get the result of
-- the next job with this key. Returns how many jobs were deleted.
-- It runs with the rights of the schema's owner, since every role that can enqueue needs it.
-- It deletes the dependencies of the jobs too.
create or replace function gaia.free_keys(subsystems text[], keys text[]) returns integer
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    the_subsystems text[];
    the_keys text[];
begin
    -- All jobs are locked first, as in all statements: see "The order of locks" in docs/architecture.md.
    select array_agg(l.subsystem), array_agg(l.key) into the_subsystems, the_keys
    from (
        select j.subsystem, j.key
        from unnest(subsystems, keys) as u (subsystem, key)
        join gaia.job j on j.subsystem = u.subsystem and j.key = u.key
        where j.state = 'discarded' and j.claimed_at is null
        order by j.subsystem, j.key
        for update of j
    ) l;
    if the_keys is null then
        return 0;
    end if;
    delete from gaia.job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.discarded_job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.cancellation where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.scheduled_job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.waiter where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.dependency where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    return cardinality(the_keys);
end $$;
revoke execute on function gaia.free_keys from public;

-- The subsystems of a worker are known as soon as it registers, even if it does not report its types.
create or replace function gaia.note_subsystems() returns trigger
language plpgsql as $$
begin
    insert into gaia.subsystem (name) select s from unnest(new.subsystems) s order by s on conflict do nothing;
    return null;
end
$$;
create or replace trigger worker_subsystems after insert on gaia.worker
for each row execute function gaia.note_subsystems();
revoke execute on function gaia.note_subsystems from public;

-- Whether the fleet accepts jobs of this type. A subsystem without known types accepts any type. `KnownTypes` in the program
-- follows the same rule. This function and the next run with the owner's rights, since a role that can enqueue need not read
-- these tables.
create or replace function gaia.takes(the_type text) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (select from gaia.job_type t where t.name = the_type)
        or exists (select from gaia.subsystem s where s.name = split_part(the_type, '.', 1))
        and not exists (select from gaia.job_type t where split_part(t.name, '.', 1) = split_part(the_type, '.', 1))
$$;

-- Why the fleet does not accept a type, and the known type with the most similar name (Levenshtein distance).
create or replace function gaia.type_refusal(the_type text, out cause text, out hint text)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
    the_subsystem constant text := split_part(the_type, '.', 1);
    is_subsystem_known constant boolean := exists (select from gaia.subsystem s where s.name = the_subsystem);
    -- A name that differs in more characters is not a typing error.
    fewest integer := least(3, length(the_type) / 4) + 1;
    closest text;
    candidate text;
    previous integer[];
    present integer[];
begin
    for candidate in
        select t.name from gaia.job_type t
        where abs(length(t.name) - length(the_type)) < fewest
        order by t.name collate "C"
        limit 200
    loop
        previous := array(select generate_series(0, length(the_type)));
        for i in 1..length(candidate) loop
            present := array[i];
            for j in 1..length(the_type) loop
                present := present || least(
                    previous[j + 1] + 1, present[j] + 1,
                    previous[j] + (substr(candidate, i, 1) <> substr(the_type, j, 1))::integer);
            end loop;
            previous := present;
            -- The distance can only grow from here.
            exit when (select min(x) from unnest(present) x) >= fewest;
        end loop;
        if previous[length(the_type) + 1] < fewest then
            fewest := previous[length(the_type) + 1];
            closest := candidate;
        end if;
    end loop;
    cause := case when is_subsystem_known then format('no worker has a handler for ''%s''', the_type)
        else format('no queue takes ''%s'': there is no subsystem ''%s''', the_type, the_subsystem) end;
    hint := case
        when closest is not null then format('Did you mean %s?', closest)
        when is_subsystem_known then
            '''gaia types'' lists the known types; a new type is known once a worker that has its handler has started'
        else format(
            'Start a worker that serves it, or add it: gaia subsystem add %s', the_subsystem) end;
end
$$;

-- Has the leader publish the job now, or its result if it has ended.
create or replace function gaia.publish_now(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, now(), case when finished_at is null then 'scheduled' else 'answer' end
    from gaia.job where subsystem = the_subsystem and key = the_key
    on conflict (subsystem, key) do update set due_at = now(), reason = excluded.reason, worker = null, epoch = null;
    perform pg_notify('gaia_scheduled_job', '');
end $$;
revoke execute on function gaia.publish_now from public;

-- The subsystems that have jobs, with one index lookup for each. With it, a search by key alone can use the primary key.
create or replace recursive view gaia.job_subsystem (name) as
    (select subsystem from gaia.job order by subsystem limit 1)
    union all
    select j.subsystem
    from job_subsystem s
    cross join lateral (select subsystem from gaia.job where subsystem > s.name order by subsystem limit 1) j;

create or replace function gaia.notify_outbox() returns trigger language plpgsql as $$
begin
    perform pg_notify('gaia_outbox', '');
    return null;
end
$$;

create or replace trigger notify after insert on gaia.outbox for each statement execute function gaia.notify_outbox();
