-- Schedules: when they tick, and which job a tick creates.

-- Whether a schedule ticks at an interval, such as '@every 10s', and not at the minutes of a cron expression.
create or replace function gaia.is_interval(expression text) returns boolean
language sql immutable as $$ select starts_with(expression, '@every') $$;

-- Each schedule, with the figures that its alarms need.
create or replace view gaia.cron_status as
select case when paused then 0 else greatest(0, extract(epoch from now() - greatest(next_at, checked_at))) end::float8 as late_seconds,
    -- True if a tick has waited an hour for an earlier job. With catch_up 'all', ticks pile up unskipped, so `is_skipping` misses this.
    waits_for is not null and next_at < now() - interval '1 hour' as is_behind,
    -- Whether the latest skipped tick should raise an alarm. One case: no pause caused the skip, and the schedule has created no job since.
    -- The other case: we skipped the tick within the last hour, with the reason 'missed' or 'key-taken'. A short interval misses
    -- ticks at each change of the leader, so those count only if the leader came a minute late.
    not paused and skipped > 0 and coalesce((
        select reason <> 'paused' and tick > coalesce(cron.last_at, '-infinity')
            or reason in ('missed', 'key-taken') and at > now() - interval '1 hour' and (
                reason = 'key-taken' or not gaia.is_interval(expression) or exists (
                    select from gaia.cron_skip where name = cron.name and at = latest.at and tick <= at - interval '1 minute'))
        from gaia.cron_skip latest where name = cron.name order by tick desc limit 1), false) as is_skipping,
    -- The number of failed runs since the last success. A run does not count if an operator has dropped its failed jobs.
    (select count(*) from gaia.cron_result
        where name = cron.name and state = 'failed' and not is_given_up and at > coalesce((
            select at from gaia.cron_result where name = cron.name and state = 'succeeded' order by at desc limit 1), '-infinity')
    ) as failures,
    -- These come last, because a view can get new columns only at its end.
    cron.*
from gaia.cron;

-- Notes that a worker declares these schedules. It can do so only for its own types.
create or replace function gaia.declare_schedules(the_worker bigint, names text[]) returns void
language sql as $$
    update gaia.cron set declared_by = array(select id from gaia.worker where id = any (declared_by || the_worker))
    where name = any (array(
        select name from gaia.cron
        where name = any (names) and (select types ? cron.type from gaia.worker where id = the_worker)
        order by name for no key update))
$$;

-- Whether workers have declared a schedule, but none of the live workers of its type has. A worker declares its schedules after it has
-- registered, so it counts only once it has renewed its lease.
create or replace function gaia.is_undeclared(the_type text, declared_by bigint[]) returns boolean
language sql stable strict as $$
    select coalesce(bool_or(renewed_at > started_at) and not bool_or(id = any (declared_by)), false)
    from gaia.worker where state <> 'gone' and mode <> 'intake' and types ? the_type
$$;

-- Whether the token that has set a schedule has expired or is gone.
create or replace function gaia.has_lost_token(sender text) returns boolean
language plpgsql stable as $$
begin
    if not starts_with(sender, 'gaia http token:') then
        return false;
    end if;
    return not exists (
        select from gaia.token where principal = substr(sender, length('gaia http ') + 1) and coalesce(expires_at > now(), true));
end $$;

-- Converts a moment to a zone's local time. An unknown zone gives null, because an error would stop all other schedules too.
create or replace function gaia.zone_time(moment timestamptz, zone text) returns timestamp
language plpgsql stable as $$
begin
    return moment at time zone zone;
exception when invalid_parameter_value then
    return null;
end $$;

-- Converts the local time of the tick after `previous` to a timestamptz. When the clocks go back and a local time occurs twice, we use the
-- first occurrence. But a schedule that ticks in every hour (`is_hourly`) follows the time that has really passed, so it ticks in both.
create or replace function gaia.cron_moment(previous timestamptz, zone text, local_time timestamp, is_hourly boolean) returns timestamptz
language sql stable as $$
    select case
        when is_hourly and moment - previous <= interval '1 hour' or moment at time zone zone = local_time then moment
        else local_time at time zone zone end
    from (select (previous at time zone 'UTC' + (local_time - previous at time zone zone)) at time zone 'UTC' as moment) with_same_offset
$$;

-- Returns a schedule's ticks, from `next_at` up to the first that is not due yet. `following` has the local times of the ticks after
-- `next_at`. We stop early if a clock change moves a tick, because the caller computed the later times without knowing of that change.
create or replace function gaia.cron_ticks(next_at timestamptz, zone text, following timestamp[], is_hourly boolean) returns timestamptz[]
language plpgsql stable as $$
declare
    tick timestamptz := next_at;
    ticks timestamptz[] := array[tick];
    local_time timestamp;
begin
    foreach local_time in array following loop
        tick := gaia.cron_moment(tick, zone, local_time, is_hourly);
        ticks := ticks || tick;
        exit when tick > now() or tick at time zone zone <> local_time;
    end loop;
    return ticks;
end $$;

-- Records the first `how_many` of `ticks` as skipped, and makes the one after them the next tick. The caller has locked the schedule.
create or replace function gaia.cron_skip_ticks(schedule gaia.cron, ticks timestamptz[], how_many integer, why text, the_job text)
returns setof gaia.cron_outcome
language sql as $$
    update gaia.cron set next_at = ticks[how_many + 1], skipped = skipped + how_many, checked_at = now(), retry_at = null,
        waits_for = case when ticks[how_many + 1] <= now() then waits_for end
    where name = schedule.name;
    -- Delete the oldest skipped ticks, so that the schedule has at most 1,000 after we add the new ones.
    delete from gaia.cron_skip
    where name = schedule.name and tick <= (
        select tick from gaia.cron_skip where name = schedule.name order by tick desc offset greatest(0, 1000 - how_many) limit 1);
    with skip as (
        select tick, case when why in ('missed', 'changed') and tick <@ schedule.last_pause then 'paused' else why end as reason, number
        from unnest(ticks[:how_many]) with ordinality as given (tick, number)
    ), stored as (
        insert into gaia.cron_skip (name, tick, reason, job)
        select schedule.name, tick, reason, the_job from skip where number > how_many - 1000
        on conflict do nothing
    )
    select reason, count(*), min(tick), max(tick), the_job from skip group by reason order by min(tick)
$$;

-- Returns all options of a schedule's jobs, from its two columns.
create or replace function gaia.with_subject(options jsonb, subject text) returns jsonb
language sql stable as $$ select options || jsonb_strip_nulls(jsonb_build_object('subject', subject)) $$;

-- Creates a job for a schedule. The job starts a run, whose name is the job's key. Returns false if another producer's job has that key.
create or replace function gaia.cron_enqueue(schedule gaia.cron, the_key text, the_tick timestamptz) returns boolean
language plpgsql as $$
declare
    the_subsystem constant text := split_part(schedule.type, '.', 1);
    the_producer constant text := 'cron ' || schedule.name;
    options constant jsonb := gaia.with_expiry(gaia.with_subject(schedule.options, schedule.subject), the_tick)
        || jsonb_build_object('run', the_key);
begin
    perform gaia.free_keys(array[the_subsystem], array[the_key]);
    -- The schedule may have been inserted by hand, so the dispatcher must validate the job.
    perform from gaia.insert_jobs(array[gaia.new_job(
        the_subsystem, the_key, schedule.type, schedule.payload, options, 'scheduled', the_producer, schedule.sender,
        not_before => now(), is_normalised => false)]);
    if found then
        insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, now(), 'scheduled')
        on conflict do nothing;
        if options ? 'group' then
            perform gaia.reserve_places(array[the_subsystem], array[the_key]);
        end if;
    -- A job with this key exists. We go on only if it is this schedule's own: after a restore, its old message can have stored it again.
    elsif not exists (select from gaia.job where subsystem = the_subsystem and key = the_key and producer = the_producer) then
        return false;
    end if;
    insert into gaia.cron_job values (schedule.name, the_subsystem, the_key) on conflict do nothing;
    -- Track at most 50 unfinished runs for each schedule. We keep the oldest 49 and the new one, since the oldest will end first.
    delete from gaia.cron_result where run = any (the_key || array(
        select run from gaia.cron_result where name = schedule.name and state = 'running' order by at offset 49));
    insert into gaia.cron_result (run, name) values (the_key, schedule.name);
    return true;
end $$;

-- Handles a due schedule. `ticks` comes from gaia.cron_ticks, and its first `outdated` are too old to catch up on. If there are such ticks,
-- we only skip those. Otherwise the oldest tick creates its job, waits or is skipped. We act only if the term is current, and the schedule
-- is still as the caller has read it. So a repeated call is harmless. No row means nothing new.
--
-- An application's open transaction may have inserted a job with the tick's key, and our insert would wait for it. PostgreSQL has no
-- `skip locked` for inserts, so we set a lock timeout of 1 ms, and the leader tries again after a second.
create or replace function gaia.cron_tick(
    the_term bigint, the_name text, the_expression text, the_zone text, the_catch_up text, the_waits_for text, ticks timestamptz[],
    outdated integer
) returns setof gaia.cron_outcome
language plpgsql set lock_timeout = '1ms' as $$
declare
    schedule gaia.cron;
    the_tick constant timestamptz := ticks[1];
    predecessor text;
    the_key text := 'cron/' || the_name || '/' || to_char(
        the_tick at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI' || case when gaia.is_interval(the_expression) then ':SS"Z"' else '"Z"' end);
    the_job text;
    is_created boolean;
begin
    select * into schedule from gaia.cron
    where name = the_name and next_at = the_tick and expression = the_expression and zone = the_zone and catch_up = the_catch_up
      and waits_for is not distinct from the_waits_for and not paused and exists (select from gaia.leader where term = the_term)
    for no key update skip locked;
    if not found then
        return;
    end if;
    if outdated > 0 then
        return query select * from gaia.cron_skip_ticks(
            schedule, ticks, outdated, case when schedule.waits_for is null then 'missed' else 'overlap' end, schedule.waits_for);
        return;
    end if;

    the_job := split_part(schedule.type, '.', 1) || '/' || the_key;
    predecessor := case when schedule.overlap <> 'allow' then nullif(gaia.cron_predecessor(schedule.name), the_job) end;
    if predecessor is not null and schedule.overlap = 'skip' then
        return query select * from gaia.cron_skip_ticks(schedule, ticks, 1, 'overlap', predecessor);
        return;
    elsif predecessor is not null then
        update gaia.cron set waits_for = predecessor, checked_at = now(), retry_at = now() + interval '10 seconds'
        where name = schedule.name;
        return query select 'waiting', 1::bigint, the_tick, the_tick, predecessor where predecessor is distinct from schedule.waits_for;
        return;
    end if;

    begin
        is_created := gaia.cron_enqueue(schedule, the_key, the_tick);
    exception when lock_not_available then
        update gaia.cron set waits_for = null, retry_at = now() + interval '1 second' where name = schedule.name;
        return query select 'locked', 1::bigint, the_tick, the_tick, the_job
        where schedule.retry_at is null or schedule.waits_for is not null;
        return;
    end;
    if not is_created then
        -- Another producer has used the tick's key, through AMQP or SQL. The tick's work is not done, so we record a failed run.
        insert into gaia.cron_result (run, name, state, subsystem, key, code, check_at)
        values (the_key, schedule.name, 'failed', split_part(schedule.type, '.', 1), the_key, 'key-taken', null)
        on conflict do nothing;
        return query select * from gaia.cron_skip_ticks(schedule, ticks, 1, 'key-taken', the_job);
        return;
    end if;
    update gaia.cron
    set next_at = ticks[2], last_at = greatest(last_at, the_tick), waits_for = null, checked_at = now(), retry_at = null
    where name = schedule.name;
    return query select 'created', 1::bigint, the_tick, the_tick, the_job;
end $$;

-- Creates a schedule's job now, even if the schedule is paused, without changing its next tick. The outcome is 'scheduled', 'duplicate'
-- (this id was used before), 'conflict' (another producer's job has the key), or 'overlap' (`job` is an earlier job that has not ended).
-- Returns no row if there is no such schedule.
create or replace function gaia.cron_run(the_name text, id text, ignores_overlap boolean) returns table (outcome text, job text)
language plpgsql as $$
declare
    schedule gaia.cron;
    the_key constant text := 'cron/' || the_name || '/run-' || id;
    producer_of_key text;
    predecessor text;
begin
    -- The leader locks this row for each tick too. So a tick and a manual run cannot overlook each other's job.
    select * into schedule from gaia.cron where name = the_name for no key update;
    if not found then
        return;
    end if;
    job := split_part(schedule.type, '.', 1) || '/' || the_key;
    select producer into producer_of_key from gaia.job where subsystem = split_part(schedule.type, '.', 1) and key = the_key;
    predecessor := case when schedule.overlap <> 'allow' and not ignores_overlap then gaia.cron_predecessor(schedule.name) end;
    if producer_of_key = 'cron ' || schedule.name then
        outcome := 'duplicate';
    elsif predecessor is not null then
        outcome := 'overlap';
        job := predecessor;
    elsif gaia.cron_enqueue(schedule, the_key, now()) then
        outcome := 'scheduled';
        update gaia.cron set last_at = now() where name = schedule.name;
    else
        outcome := 'conflict';
    end if;
    return next;
end $$;
