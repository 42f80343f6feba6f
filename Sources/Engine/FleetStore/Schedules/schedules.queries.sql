-- Schedules: the leader's ticks, and what operators do with schedules.

-- name: cronDue
-- Locks and returns the due schedules, with their zones' local times. The schedule that has waited longest for the leader comes first, so
-- that one with many due ticks cannot starve the others.
-- $1 maximum number of schedules
select name, expression, zone, type, catch_up, next_at, waits_for,
    to_char(gaia.zone_time(next_at, zone), 'YYYY-MM-DD HH24:MI') as local_tick,
    to_char(gaia.zone_time(now(), zone), 'YYYY-MM-DD HH24:MI') as local_now
from gaia.cron
where next_at <= now() and not paused
  and (retry_at is null or retry_at <= now()
    or waits_for is not null and not gaia.is_unfinished(split_part(waits_for, '/', 1), substr(waits_for, strpos(waits_for, '/') + 1)))
order by greatest(next_at, checked_at, retry_at)
limit $1
for no key update skip locked;

-- name: cronTick
-- $1 term, $2 name, $3 tick, $4 expression, $5 zone, $6 the following ticks in local time, $7 whether the schedule is hourly,
-- $8 how many ticks can wait for an earlier job before the oldest are skipped
select * from gaia.cron_tick($1, $2, $3, $4, $5, $6::text[]::timestamp[], $7, $8);

-- name: cronPut
-- Adds or changes a schedule. If its times change ($10), we reset its next tick. If the leader had paused the schedule because of a fault,
-- we resume it. A pause by an operator stays.
-- $1 name, $2 expression, $3 zone, $4 type, $5 payload, $6 catch up, $7 overlap, $8 first tick in local time, $9 whether the schedule
-- is hourly, $10 whether its times change, $11 reply-to, $12 correlation id, $13 subject, $14 attempts at most, $15 deadline in ms,
-- $16 backoff, $17 priority, $18 group, $19 whether the group skips a failure, $20 debounce and $21 its longest delay in ms,
-- $22 expiry in ms, $23 sender
insert into gaia.cron (
    name, expression, zone, type, payload, catch_up, overlap, next_at, reply_to, correlation_id, subject, attempts_max, deadline,
    backoff, priority, group_name, group_skips, debounce, debounce_max, expires_in, sender)
values (
    $1, $2, $3, $4, $5, $6, $7, gaia.cron_moment(now(), $3, $8::text::timestamp, $9), $11, $12, $13, $14,
    gaia.from_ms($15::int8), $16, $17::int4, $18, $19, gaia.from_ms($20::int8), gaia.from_ms($21::int8), gaia.from_ms($22::int8), $23)
on conflict (name) do update
set expression = excluded.expression, zone = excluded.zone, type = excluded.type, payload = excluded.payload,
    catch_up = excluded.catch_up, overlap = excluded.overlap, reply_to = excluded.reply_to,
    correlation_id = excluded.correlation_id, subject = excluded.subject, attempts_max = excluded.attempts_max,
    deadline = excluded.deadline, backoff = excluded.backoff, priority = excluded.priority,
    group_name = excluded.group_name, group_skips = excluded.group_skips, debounce = excluded.debounce,
    debounce_max = excluded.debounce_max, expires_in = excluded.expires_in, sender = excluded.sender,
    next_at = case when $10 then excluded.next_at else cron.next_at end,
    waits_for = case when not $10 and excluded.overlap = 'wait' then cron.waits_for end,
    retry_at = null,
    paused = cron.paused and cron.fault is null,
    last_pause = case when cron.fault is null then cron.last_pause end,
    fault = null
returning next_at, paused;

-- name: cronSetSender
-- $1 name, $2 sender, $3 the payload that the sender has given
update gaia.cron set sender = $2 where name = $1 and sender <> $2 and payload = $3;

-- name: cronLock
-- Locks a schedule, and returns its settings with the next tick and the current time in its zone.
-- $1 name
select name, expression, zone, type, catch_up, next_at, waits_for, next_at <= now() as is_due,
    to_char(gaia.zone_time(next_at, zone), 'YYYY-MM-DD HH24:MI') as local_tick,
    to_char(gaia.zone_time(now(), zone), 'YYYY-MM-DD HH24:MI') as local_now
from gaia.cron
where name = $1
for no key update;

-- name: cronRetire
-- Skips the due ticks of a schedule whose times are about to change. The caller has locked it.
-- $1 name, $2 the ticks after the next one in local time, $3 whether the schedule is hourly
select coalesce(sum(outcome.ticks), 0)::int8 as skipped
from gaia.cron, gaia.cron_ticks(cron, $2::text[]::timestamp[], $3) due (ticks),
    gaia.cron_skip_ticks(cron, due.ticks, cardinality(due.ticks) - 1, 'changed', null) outcome
where cron.name = $1;

-- name: cronShow
-- $1 name
select nullif(attempts_max, 0) as attempts_max, * from gaia.cron_status where name = $1;

-- name: cronSkips
-- The latest skipped ticks of a schedule.
-- $1 name, $2 how many
select tick, reason, job from gaia.cron_skip where name = $1 order by tick desc limit $2;

-- name: cronResults
-- The latest runs of some schedules, the newest first.
-- $1 names
select name, run, at, state, subsystem || '/' || key as job, code, check_at is not null as has_jobs
from gaia.cron_result where name = any ($1::text[])
order by at desc;

-- name: cronProblems
-- Schedules that raise an alarm, the most overdue first.
-- $1 the seconds after which a schedule is overdue, $2 maximum number of schedules
select name, case when late_seconds >= $1 then late_seconds end as overdue_seconds, is_skipping, fault is not null as is_invalid,
    is_behind, case when paused then 0 else failures end as failures
from gaia.cron_status
where late_seconds >= $1 or is_skipping or is_behind or fault is not null or failures > 0 and not paused
order by late_seconds desc, failures desc, name
limit $2;

-- name: cronPage
-- $1 start after this name, $2 page size
select nullif(attempts_max, 0) as attempts_max, * from gaia.cron_status where name > $1 order by name limit $2;

-- name: cronRemove
-- $1 name
delete from gaia.cron where name = $1 returning name;

-- name: cronPause
-- $1 name, $2 whether it is paused, $3 the fault for which the leader pauses it, or null
update gaia.cron
set paused = $2, fault = $3::text,
    last_pause = case
        when paused = $2 then last_pause
        when $2 then tstzrange(now(), null)
        else tstzrange(least(lower(last_pause), now()), now()) end,
    checked_at = case when paused and not $2 then now() else checked_at end,
    waits_for = case when not $2 then waits_for end,
    retry_at = case when not $2 then retry_at end
where name = $1
returning name;

-- name: zoneNow
-- The local time of a zone. No row if there is no such zone.
-- $1 zone
select to_char(now() at time zone name, 'YYYY-MM-DD HH24:MI') as local_now from pg_timezone_names where name = $1 limit 1;

-- name: zoneNames
-- The time zones that the database knows.
select name from pg_timezone_names order by name;
