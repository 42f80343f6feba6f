-- How operators pause types and subsystems, and how their jobs are held meanwhile.

-- name: pause
-- $1 scope, $2 reason
with paused as (
    insert into gaia.pause (scope, reason) values ($1, $2)
    on conflict (scope) do nothing
    returning scope
)
select (select count(*) from paused) as paused, pg_notify('gaia_control', '')::text as notified;

-- name: resume
-- $1 scope
with resumed as (
    delete from gaia.pause where scope = $1
    returning scope
)
select (select count(*) from resumed) as resumed, pg_notify('gaia_control', '')::text as notified_workers,
    pg_notify('gaia_scheduled_job', '')::text as notified_leader;

-- name: pauseList
select scope, reason, since from gaia.pause order by scope;

-- name: pauseSearched
-- Returns the given subsystems that are paused and have a cancelled job. A request counts if it was made during the pause, or
-- if it was made earlier and its job has not arrived yet. Any queue can have jobs of a run that was cancelled during the pause.
-- $1 subsystems, $2 the age of the oldest request in ms
select distinct s.name
from unnest($1::text[]) as s (name)
join gaia.pause p on p.scope in ('*', s.name)
where exists (
    select from gaia.cancellation c
    where c.subsystem = s.name and c.requested_at > now() - $2::int8 * interval '1 millisecond'
      and (c.requested_at >= p.since or not exists (select from gaia.job j where j.subsystem = c.subsystem and j.key = c.key)))
  or exists (
    select from gaia.run_cancellation r where r.requested_at >= greatest(p.since, now() - $2::int8 * interval '1 millisecond'));

-- name: hold
-- Holds jobs whose type is paused: schedules them a hundred years ahead, so that their deliveries can be acknowledged. Jobs that
-- run, have finished or wait in the backlog are not changed and not returned.
-- One array per column, with one element per job, as in `SQL.claim` without its first two: $1 subsystems, $2 keys, $3 types,
-- $4 payloads, $5 reply-tos, $6 correlation ids, $7 subjects, $8 traceparents, $9 producers, $10 attempts at most,
-- $11 deadlines, $12 repeatable, $13 backoffs, $14 runs, $15 publish times
with arrived as (
    select * from unnest(
        $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
        $10::int4[], $11::int8[], $12::bool[], $13::text[], $14::text[], $15::timestamptz[]
    ) as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
            deadline_ms, repeatable, backoff, run, published_at)
), held as (
    insert into gaia.job as j (
        subsystem, key, type, state, attempts_max, payload, payload_hash, reply_to, correlation_id, subject, traceparent,
        producer, not_before, deadline, repeatable, backoff, run, queued_at)
    select a.subsystem, a.key, a.type, 'scheduled', a.attempts_max, a.payload, sha256(convert_to(a.payload, 'UTF8')),
        a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, now() + interval '100 years',
        a.deadline_ms * interval '1 millisecond', a.repeatable, a.backoff, a.run, gaia.publish_time(a.published_at)
    from arrived a
    order by a.subsystem, a.key
    on conflict (subsystem, key) do update
    set state = case j.state when 'queued' then 'scheduled' else j.state end,
        not_before = case when j.state = 'running' then null else excluded.not_before end
    where j.type = excluded.type and j.payload_hash = excluded.payload_hash
      and gaia.is_takeable(j) and gaia.backlog_allows(j.subsystem, j.key, j.group_name, null, null)
    returning j.subsystem, j.key, j.state
), scheduled as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    -- The job of an erased person ends when it is stored.
    select subsystem, key, case state when 'cancelled' then now() else now() + interval '100 years' end,
        case state when 'cancelled' then 'answer' else 'held' end
    from held order by subsystem, key
    on conflict (subsystem, key) do update
    set due_at = excluded.due_at, reason = excluded.reason, worker = null, epoch = null
)
select subsystem, key from held;

-- name: holdFinish
-- Follows `SQL.hold` in its transaction. The reply queue of a repeat becomes a waiter, since its delivery is acknowledged. A job that
-- was cancelled before it arrived ends now, and not when it is resumed.
-- $1 subsystems, $2 keys, $3 reply-tos, $4 correlation ids
with held as materialized (
    select a.*, (a.reply_to, coalesce(a.correlation_id, a.key))
        is distinct from (j.reply_to, coalesce(j.correlation_id, j.key)) as is_repeat
    from unnest($1::text[], $2::text[], $3::text[], $4::text[]) as a (subsystem, key, reply_to, correlation_id)
    cross join lateral (
        -- Only the rows that `SQL.hold` has just written, and so has locked.
        select * from gaia.job
        where subsystem = a.subsystem and key = a.key and xmin = pg_current_xact_id_if_assigned()::xid offset 0
    ) j
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply_to, coalesce(correlation_id, key) from held where is_repeat and reply_to is not null
    order by subsystem, key
    on conflict do nothing
)
select gaia.cancel(h.subsystem, h.key, c.reason, false) as answer
from held h
join gaia.cancellation c on c.subsystem = h.subsystem and c.key = h.key
order by h.subsystem, h.key;

-- name: releaseHeld
-- Makes held jobs due if neither their type, their subsystem nor the fleet is paused any more. Locked jobs are left to the next
-- round.
-- $1 term, $2 at most
with free as materialized (
    select j.subsystem, j.key
    from gaia.scheduled_job h
    join gaia.job j on j.subsystem = h.subsystem and j.key = h.key
    where h.reason = 'held'
      and not exists (select from gaia.pause p where p.scope in ('*', j.subsystem, j.type))
      and exists (select from gaia.leader where term = $1)
    limit $2
    for no key update of j, h skip locked
), released as (
    update gaia.job j
    set not_before = case when j.state in ('scheduled', 'retrying') then now() end
    from (select * from free order by subsystem, key) f
    where j.subsystem = f.subsystem and j.key = f.key
    returning j.subsystem, j.key
), scheduled as (
    update gaia.scheduled_job a
    set due_at = now(), reason = 'scheduled'
    from (select * from released order by subsystem, key) r
    -- Keeps the planner from reading the whole index of held rows for each job.
    where a.subsystem = r.subsystem and a.key = r.key and a.reason || '' = 'held'
    returning 1
)
select from scheduled;
