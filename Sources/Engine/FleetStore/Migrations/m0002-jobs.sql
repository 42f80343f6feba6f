-- Jobs: one row per idempotency key. This is the record of what happened to each job; the broker only holds the messages that
-- are still to be delivered.

-- State and claim change with every attempt, so no index contains them. The fill factor leaves free space, so that an update
-- stays on its page. Jobs that must be found by time are in gaia.scheduled_job.
create table gaia.job (
    subsystem text not null,
    key text not null,
    type text not null,
    state text not null check (state in
        ('scheduled', 'queued', 'running', 'retrying', 'succeeded', 'discarded', 'cancelled', 'indeterminate')),

    attempt integer not null default 0,
    -- 0 until the first claim if the producer left it to the type.
    attempts_max integer not null,
    -- The fencing token. It rises with each claim and is computed from the row, never from what a worker sends. After a
    -- failover or a restore it jumps: see gaia.token_floor.
    token bigint not null default 0,
    worker bigint,
    epoch integer,
    -- How many workers died while they ran the job.
    crashes smallint not null default 0,
    -- Whether the worker runs nothing else during this attempt, because of those crashes.
    alone boolean not null default false,
    -- False if the job's effect must not be repeated: if its worker dies, the job becomes indeterminate.
    repeatable boolean not null default true,
    urgent boolean not null default false,
    -- The producer's own backoff, such as 'exponential 1s 10m'.
    backoff text,

    -- In canonical form, except for jobs from SQL: the dispatcher normalises their payload before it publishes them.
    payload text not null,
    -- SHA-256 of the payload, to compare repeats. Null until the payload is normalised; until then nobody can claim the job.
    payload_hash bytea,
    reply_to text,
    correlation_id text,
    subject text,
    traceparent text,
    producer text,

    created_at timestamptz not null default now(),
    not_before timestamptz,
    -- When a delayed job was first due. Its age counts from then.
    due_at timestamptz,
    -- How long the job can take in all, and when that time ends: see gaia.start_deadline.
    deadline interval,
    deadline_at timestamptz,
    claimed_at timestamptz,
    -- When an operator ran the job again. Its age counts from then.
    replayed_at timestamptz,
    finished_at timestamptz,
    -- When the leader published its message, a worker reported it, or the leader saw that the job needs one again. Null after
    -- a claim. See gaia.queue.
    message_seen_at timestamptz,

    output text,
    -- The failed attempts: kind, code, message, attempt, worker, time.
    errors jsonb not null default '[]',
    -- The progress that the handler last reported.
    progress jsonb,

    primary key (subsystem, key),
    -- Each state has the columns that programs rely on.
    constraint job_complete check (case state
        when 'running' then num_nulls(worker, epoch, claimed_at, payload_hash) = 0
        when 'queued' then payload_hash is not null
        when 'retrying' then num_nulls(not_before, payload_hash) = 0
        when 'scheduled' then not_before is not null
        -- Finished. A job that was cancelled before its payload was normalised has no hash.
        else finished_at is not null and (payload_hash is not null or state = 'cancelled') end),
    -- These are sent as AMQP short strings.
    constraint job_texts check (
        coalesce(greatest(octet_length(reply_to), octet_length(correlation_id), octet_length(subject),
            octet_length(traceparent), octet_length(producer)), 0) <= 255)
) with (fillfactor = 45, autovacuum_vacuum_scale_factor = 0.02, autovacuum_analyze_scale_factor = 0.05);

-- Jobs that the leading dispatcher publishes when they are due. Rows are small and short-lived.
create table gaia.scheduled_job (
    subsystem text not null,
    key text not null,
    due_at timestamptz not null,
    -- 'scheduled': a delayed job, or one from SQL. 'retry': the next attempt. 'recheck': stands in for a delivery that was parked
    -- because the job was running. 'answer': the job has ended, and the leader publishes its result. 'held': the type is
    -- paused.
    reason text not null check (reason in ('scheduled', 'retry', 'recheck', 'answer', 'held')),
    -- Only for 'recheck': the epoch that runs the job. When that epoch ends, the row is due at once.
    worker bigint,
    epoch integer,
    primary key (subsystem, key),
    constraint scheduled_job_owner check ((worker is null) = (epoch is null)),
    constraint scheduled_job_time check (isfinite(due_at))
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index scheduled_job_due on gaia.scheduled_job (due_at);
create index scheduled_job_worker on gaia.scheduled_job (worker) where worker is not null;
create index scheduled_job_answer on gaia.scheduled_job (due_at) where reason = 'answer';
create index scheduled_job_held on gaia.scheduled_job (subsystem) where reason = 'held';

-- Further queues that get the result of a job: those of repeats that arrived while it ran.
create table gaia.waiter (
    subsystem text not null,
    key text not null,
    reply_to text not null,
    correlation_id text not null,
    created_at timestamptz not null default now(),
    primary key (subsystem, key, reply_to, correlation_id)
);

-- Requests to cancel a job. Each claim reads this table, so a request that comes before its job cancels the job on arrival.
create table gaia.cancellation (
    subsystem text not null,
    key text not null,
    requested_at timestamptz not null default now(),
    reason text not null,
    primary key (subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index cancellation_recent on gaia.cancellation (requested_at);

-- Discarded jobs with their last error, so that operators find them without a scan of all jobs.
create table gaia.discarded_job (
    subsystem text not null,
    key text not null,
    type text not null,
    -- Jobs that failed for the same cause have the same fingerprint: see gaia.fingerprint.
    fingerprint text not null,
    kind text not null,
    code text not null,
    message text not null,
    attempt integer not null,
    worker text not null,
    at timestamptz not null default now(),
    primary key (subsystem, key)
);
create index discarded_job_cause on gaia.discarded_job (fingerprint, at);

-- Identifies the cause of a failure by the job's type, the error's code, and its message without the parts that differ from job
-- to job: quoted text, long hexadecimal words, and numbers.
create function gaia.fingerprint(type text, code text, message text) returns text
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
create function gaia.note_discarded_job() returns trigger language plpgsql as $$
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
create trigger job_discarded after update of state on gaia.job
    for each row when (new.state = 'discarded' and old.state <> 'discarded') execute function gaia.note_discarded_job();

-- A cancelled job keeps the time of its end, even if an update clears it.
create function gaia.keep_end() returns trigger
language plpgsql as $$
begin
    new.finished_at := coalesce(old.finished_at, now());
    return new;
end $$;
create trigger job_end before update on gaia.job
for each row when (new.state = 'cancelled' and new.finished_at is null) execute function gaia.keep_end();
revoke execute on function gaia.keep_end from public;

-- A deadline starts when a worker first claims the job. So a delay, a pause, a backlog or an upstream job does not use it up. To
-- start it again, as a replay does, clear deadline_at.
create function gaia.start_deadline() returns trigger
language plpgsql as $$
begin
    new.deadline_at := now() + new.deadline;
    return new;
end $$;
create trigger job_deadline before insert or update on gaia.job
for each row when (new.deadline is not null and new.deadline_at is null and new.state = 'running')
execute function gaia.start_deadline();
revoke execute on function gaia.start_deadline from public;

-- A time inside a JSON document, in the form of all other times. PostgreSQL would write it in the session's time zone.
create function gaia.time_text(moment timestamptz) returns text
language sql stable as $$ select to_char(moment at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') $$;

-- Adds an error to a job's errors. Of more than 50 it keeps the first 49 and the last: some jobs fail without end, such as one
-- that is throttled every minute, and each update copies them all.
create function gaia.with_error(errors jsonb, error jsonb) returns jsonb
language sql immutable as $$
    select case when jsonb_array_length(errors) < 50 then errors || error else (errors - 1) || error end
$$;

-- The error of a job that ended, or lost its worker, without a report from a handler.
create function gaia.error_of(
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

-- Whether a worker has begun another epoch after this one.
create function gaia.has_survived(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select exists (
        select from gaia.worker w
        where w.id = the_worker and (w.state <> 'gone' and w.epoch > the_epoch or w.epoch > the_epoch + 1))
$$;

-- How many workers the job has taken down, including the one that was just lost. Only workers count that were lost while they ran
-- the job and have begun no epoch since. A worker that was only cut off comes back, and its job is not to blame.
create function gaia.crashes_of(j gaia.job) returns smallint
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
create function gaia.claimed_state(j gaia.job, wanted text, me bigint, my_epoch integer) returns text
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
create function gaia.free_keys(subsystems text[], keys text[]) returns integer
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
    return cardinality(the_keys);
end $$;
revoke execute on function gaia.free_keys from public;
