-- Schedules: the leader's ticks, and what operators do with schedules.

-- name: cronDue :many
-- null: local_tick, local_now
-- Locks and returns the due schedules, with their zones' local times. The schedule that has waited longest for the leader comes first, so
-- that one with many due ticks cannot starve the others.
select name, expression, zone, type, catch_up, next_at, waits_for, next_at <= now() as is_due,
    to_char(gaia.zone_time(next_at, zone), 'YYYY-MM-DD HH24:MI:SS') as local_tick,
    to_char(gaia.zone_time(now(), zone), 'YYYY-MM-DD HH24:MI:SS') as local_now
from gaia.cron
where next_at <= now() and not paused
  and (retry_at is null or retry_at <= now()
    or waits_for is not null and not gaia.is_unfinished(split_part(waits_for, '/', 1), substr(waits_for, strpos(waits_for, '/') + 1)))
order by greatest(next_at, checked_at, retry_at)
limit @limit
for no key update skip locked;

-- name: cronMoments :one
-- Converts a schedule's ticks to moments, by the database's rules of time zones. @following has the local times of the ticks after @tick.
select gaia.cron_ticks(@tick, @zone, @following::text[]::timestamp[], @is_hourly) as ticks, now();

-- name: cronTick :many
-- null: @waits_for, job
select outcome, ticks, first_tick, last_tick, job
from gaia.cron_tick(
    the_term => @term, the_name => @name, the_expression => @expression, the_zone => @zone, the_catch_up => @catch_up,
    the_waits_for => @waits_for, ticks => @ticks, outdated => @outdated);

-- name: cronRun :optional
select outcome, job from gaia.cron_run(@name, @id, @ignores_overlap);

-- name: cronJudgeRuns :count
select gaia.judge_cron_runs(@term);

-- name: cronPut :one
-- null: @options
-- Adds or changes a schedule. If its times change (@moves_ticks), we reset its next tick. If the leader had paused the schedule because of
-- a fault, we resume it. A pause by an operator stays.
-- @first_tick is a local time.
insert into gaia.cron (name, expression, zone, type, payload, catch_up, overlap, next_at, subject, options, sender)
values (
    @name, @expression, @zone, @type, @payload, @catch_up, @overlap,
    gaia.cron_moment(now(), @zone, @first_tick::text::timestamp, @is_hourly), @options::text::jsonb ->> 'subject',
    coalesce(@options::text::jsonb - 'subject', '{}'), @sender)
on conflict (name) do update
set expression = excluded.expression, zone = excluded.zone, type = excluded.type, payload = excluded.payload,
    catch_up = excluded.catch_up, overlap = excluded.overlap, subject = excluded.subject, options = excluded.options,
    sender = excluded.sender,
    next_at = case when @moves_ticks then excluded.next_at else cron.next_at end,
    waits_for = case when not @moves_ticks and excluded.overlap = 'wait' then cron.waits_for end,
    retry_at = null,
    paused = cron.paused and cron.fault is null,
    last_pause = case when cron.fault is null then cron.last_pause end,
    fault = null
returning next_at, paused;

-- name: cronSetSender :count
-- Records who has sent a schedule, unless its payload has changed since.
update gaia.cron set sender = @sender where name = @name and sender <> @sender and payload = @payload;

-- name: cronOfSender :many
select name, type from gaia.cron where sender = @sender order by name;

-- name: cronRemoveOfSender :count
delete from gaia.cron where sender = @sender;

-- name: cronDeclare :count
select gaia.declare_schedules(@worker, @names)::text as nothing;

-- name: cronDeclared :many
-- Lists some of the schedules that have this sender and one of these types, but none of these names.
select name from gaia.cron where sender = @sender and type = any (@types::text[]) and name <> all (@names::text[]) order by name limit 20;

-- name: cronLock :optional
-- returns: SQL.CronDueRow
-- null: local_tick, local_now
-- Locks a schedule, and returns its settings with the next tick and the current time in its zone.
select name, expression, zone, type, catch_up, next_at, waits_for, next_at <= now() as is_due,
    to_char(gaia.zone_time(next_at, zone), 'YYYY-MM-DD HH24:MI:SS') as local_tick,
    to_char(gaia.zone_time(now(), zone), 'YYYY-MM-DD HH24:MI:SS') as local_now
from gaia.cron
where name = @name
for no key update;

-- name: cronRetire :one
-- Skips the due ticks of a schedule whose times are about to change. The caller has locked it.
-- @following has the local times of the ticks after the next one.
select coalesce(sum(outcome.ticks), 0)::int8 as skipped
from gaia.cron, gaia.cron_ticks(cron.next_at, cron.zone, @following::text[]::timestamp[], @is_hourly) due (ticks),
    gaia.cron_skip_ticks(cron, due.ticks, cardinality(due.ticks) - 1, 'changed', null) outcome
where cron.name = @name;

-- name: cronShow :optional
-- returns: CronRecord
-- null: options, fault, last_at, waits_for
select name, expression, zone, type, payload, catch_up, overlap, nullif(gaia.with_subject(options, subject), '{}')::text as options,
    paused, fault, next_at, last_at, waits_for, late_seconds, skipped, failures
from gaia.cron_status where name = @name;

-- name: cronSkips :many
-- The latest skipped ticks of a schedule.
select tick, reason, job from gaia.cron_skip where name = @name order by tick desc limit @limit;

-- name: cronResults :many
-- null: job
-- The latest runs of some schedules, the newest first.
select name, run, at, state, subsystem || '/' || key as job, code, check_at is not null as has_jobs
from gaia.cron_result where name = any (@names::text[])
order by at desc;

-- name: cronProblems :many
-- returns: CronProblem
-- null: overdue_seconds
-- Schedules that raise an alarm, the most overdue first.
select name, case when late_seconds >= @overdue_seconds then late_seconds end as overdue_seconds, is_skipping,
    fault is not null as is_invalid, is_behind, case when paused then 0 else failures end as failures, is_undeclared, has_lost_token
from gaia.cron_status, lateral (
    select not paused and gaia.is_undeclared(type, declared_by) is true as is_undeclared,
        not paused and gaia.has_lost_token(sender) as has_lost_token) owner
where late_seconds >= @overdue_seconds or is_skipping or is_behind or fault is not null or failures > 0 and not paused
  or is_undeclared or has_lost_token
order by late_seconds desc, failures desc, name
limit @limit;

-- name: cronPage :many
-- returns: CronRecord
-- null: options, fault, last_at, waits_for
select name, expression, zone, type, payload, catch_up, overlap, nullif(gaia.with_subject(options, subject), '{}')::text as options,
    paused, fault, next_at, last_at, waits_for, late_seconds, skipped, failures
from gaia.cron_status where name > @after order by name limit @limit;

-- name: cronRemove :count
delete from gaia.cron where name = @name;

-- name: cronPause :count
-- null: @fault
-- @fault is the reason if the leader pauses it.
update gaia.cron
set paused = @paused, fault = @fault::text,
    last_pause = case
        when paused = @paused then last_pause
        when @paused then tstzrange(now(), null)
        else tstzrange(least(lower(last_pause), now()), now()) end,
    checked_at = case when paused and not @paused then now() else checked_at end,
    waits_for = case when not @paused then waits_for end,
    retry_at = case when not @paused then retry_at end
where name = @name;

-- name: zoneNow :optional
-- The local time of a zone. No row if there is no such zone.
select to_char(now() at time zone name, 'YYYY-MM-DD HH24:MI:SS') as local_now from pg_timezone_names where name = @zone limit 1;

-- name: zoneNames :many
-- The time zones that the database knows.
select name from pg_timezone_names order by name;

-- name: subsystemFairSchedule :optional
-- Returns a schedule of this subsystem whose jobs have a priority or a group, and so need the mode 'fair'.
select name from gaia.cron where split_part(type, '.', 1) = @subsystem and options ?| '{priority,group}' order by name limit 1;
