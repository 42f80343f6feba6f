-- What workers do with the backlog: store delivered jobs, pick jobs, and settle them. The rules are in backlog.functions.sql.

-- name: storeJobs
-- Stores delivered jobs, and locks those that are stored already. Returns the jobs that are new or can start, and those that we refuse.
-- We refuse a new job that would expire during its delay, or that has a priority or group in a subsystem whose mode is not 'fair'.
-- One array per column, with one element per job: $1 subsystems, $2 keys, $3 types, $4 payloads, $5 reply-tos, $6 correlation ids,
-- $7 subjects, $8 traceparents, $9 producers, $10 attempts at most, $11 repeatable, $12 backoffs, $13 publish times,
-- $14 deadlines, $15 runs, $16 priorities, $17 groups, $18 whether the group skips, $19 quiet times, $20 longest delays,
-- $21 delays, $22 expiries
with arrived as materialized (
    select given.*, not_before, case
        when priority = 0 and group_name is null and not_before is null
            or exists (select from gaia.job_by_key(given.subsystem, given.key)) then null
        when not_before >= expires_at then 'expiry'
        when (priority <> 0 or group_name is not null) and not gaia.is_fair(subsystem) then 'mode' end as refusal
    from unnest(
        $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::int4[],
        $11::bool[], $12::text[], $13::timestamptz[], $14::int8[], $15::text[], $16::int4[], $17::text[], $18::bool[],
        $19::int8[], $20::int8[], $21::int8[], $22::timestamptz[]
    ) as given (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
        published_at, deadline_ms, run, priority, group_name, group_skips, debounce_ms, debounce_max_ms, delay_ms, expires_at)
    cross join lateral (select now() + gaia.from_ms(delay_ms) as not_before) delayed
), stored as (
    insert into gaia.job (
        subsystem, key, type, state, attempts_max, payload, payload_hash, reply_to, correlation_id, subject, traceparent, producer,
        deadline, repeatable, backoff, run, priority, group_name, group_skips, debounce, debounce_max, not_before, expires_at, queued_at)
    select subsystem, key, type, case when not_before is null then 'queued' else 'scheduled' end, attempts_max, payload,
        gaia.text_hash(payload), reply_to, correlation_id, subject, traceparent, producer, gaia.from_ms(deadline_ms), repeatable, backoff,
        run, priority, group_name, group_skips, gaia.from_ms(debounce_ms), gaia.from_ms(debounce_max_ms), not_before, expires_at,
        case when not_before is null then gaia.publish_time(published_at) end
    from arrived
    where refusal is null
    order by subsystem, key
    on conflict (subsystem, key) do update set message_seen_at = null
    where job.type = excluded.type and job.payload_hash = excluded.payload_hash and gaia.is_takeable(job)
    returning subsystem, key
)
select subsystem, key, null as refusal from stored
union all
select subsystem, key, refusal from arrived where refusal is not null;

-- name: admitStored
-- Run this after `SQL.storeJobs`, in the same transaction.
-- $1 subsystems, $2 keys, $3 reply-tos, $4 correlation ids
select gaia.admit_stored($1::text[], $2::text[], $3::text[], $4::text[]) as admitted;

-- name: pickJobs
-- $1 subsystem, $2 types or null; for each request: $3 workers, $4 epochs, $5 request ids, $6 how many;
-- $7 the roots that the workers lack
select cardinality(keys) as picked, wait_ms
from gaia.pick($1, $2::text[], $3::int8[], $4::int4[], $5::text[], $6::int4[], $7::text[]);

-- name: takenJobs
-- Returns the jobs that were picked for one request of a worker, in starting order.
-- $1 worker, $2 epoch, $3 request id
select entry.subsystem, entry.key, taken_at, job.type, payload, reply_to, correlation_id, job.subject, traceparent, producer,
    backoff, job.priority, job.group_name, group_skips, claimed_at is null as is_new,
    greatest(0, date_part('epoch', now() - greatest(since, retried_at, due_at)) * 1000)::int8 as age_ms, run, was_abandoned
from gaia.backlog entry, gaia.job_by_key(entry.subsystem, entry.key) job
where entry.worker = $1 and entry.epoch = $2 and request = $3
order by taken_at, entry.priority desc, turn;

-- name: settleJobs
-- $1 subsystem, $2 keys, $3 when they were taken, $4 whether their results are published, $5 pause in ms or null
select gaia.settle($1, $2::text[], $3::timestamptz[], $4::bool, gaia.from_ms($5::int8))::text as nothing,
    -- If the jobs are put back with a pause, notify idle workers, so that they look again when it ends.
    (select pg_notify('gaia_backlog', $1)::text where $5::int8 is not null) as notified;

-- name: leaveJobs
-- $1 subsystem, $2 keys, $3 when they were taken, $4 their roots
select gaia.leave($1, $2::text[], $3::timestamptz[], $4::text[])::text as nothing;

-- name: backlogStates
-- $1 subsystems
select name, gaia.uses_backlog(name) as is_used, gaia.backlog_wait_ms(name) as wait_ms from unnest($1::text[]) as name;

-- name: awaitLimits
-- Puts jobs into the backlog to wait for their limits. It only affects jobs that this transaction has just set back to 'queued', so a
-- fenced or repeated completion changes nothing. $1 subsystems, $2 keys, $3 names of limits, $4 units, $5 pauses in ms
select gaia.await_limits(subsystem, keys, names, units, pauses)
from (
    select subsystem, array_agg(key) as keys, array_agg(name) as names, array_agg(units::float8) as units,
        array_agg(gaia.from_ms(pause_ms)) as pauses
    from unnest($1::text[], $2::text[], $3::text[], $4::bigint[], $5::bigint[]) as given (subsystem, key, name, units, pause_ms)
    where (select state = 'queued' and xmin = pg_current_xact_id()::xid from gaia.job where subsystem = given.subsystem and key = given.key)
    group by subsystem
    order by subsystem
) batch;

-- name: stageInBacklog
-- Moves due jobs into the backlog. Returns no row if the leader's term has ended.
-- $1 term, $2 subsystem, $3 keys, $4 due times, $5 the ms after which to look again at a job that is still running
select gaia.stage_in_backlog($2, $3, $4, gaia.from_ms($5::int8)) from gaia.leader where term = $1;
