-- Schedules: when they tick, and which job a tick creates.

-- Whether a schedule ticks at an interval, such as '@every 10s', and not at the minutes of a cron expression.
create or replace function gaia.is_interval(expression text) returns boolean
language sql immutable as $$ select starts_with(expression, '@every') $$;

-- Each schedule, with the figures that its alarms need, and its durations in milliseconds.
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
    gaia.to_ms(deadline) as deadline_ms, gaia.to_ms(debounce) as debounce_ms, gaia.to_ms(debounce_max) as debounce_max_ms,
    gaia.to_ms(expires_in) as expires_in_ms,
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

-- Returns an unfinished job from an earlier run of the schedule, as SUBSYSTEM/KEY, or null. The job that the schedule created counts until
-- it ends. We ignore the run's other jobs if they need an operator, because the run has then failed and must not hold up later ticks.
-- We leave out `except_run`, whose jobs an operator wants to run again.
create or replace function gaia.cron_predecessor(the_name text, except_run text default null) returns text
language plpgsql stable as $$
begin
    return (
        select max(unfinished.job) from gaia.cron_job, lateral (
            select subsystem || '/' || key as job from gaia.job
            where subsystem = cron_job.subsystem and key = cron_job.key and finished_at is null
            union all
            select subsystem || '/' || key from gaia.job
            where run = cron_job.key and finished_at is null and not gaia.needs_operator(subsystem, key)
            limit 1) unfinished
        where cron_job.name = the_name and cron_job.key is distinct from except_run);
end $$;

-- Creates a job for a schedule. The job starts a run, whose name is the job's key. Returns false if another producer's job has that key.
create or replace function gaia.cron_enqueue(schedule gaia.cron, the_key text, the_tick timestamptz) returns boolean
language plpgsql as $$
declare
    the_subsystem constant text := split_part(schedule.type, '.', 1);
    the_producer constant text := 'cron ' || schedule.name;
begin
    perform gaia.free_keys(array[the_subsystem], array[the_key]);
    -- The schedule may have been inserted by hand. So we leave `payload_hash` null, which makes the dispatcher validate the job.
    perform from gaia.insert_jobs(array[gaia.new_job(
        the_subsystem, the_key, schedule.type, schedule.payload, state => 'scheduled', not_before => now(),
        reply_to => schedule.reply_to, correlation_id => schedule.correlation_id, subject => schedule.subject,
        producer => the_producer, sender => schedule.sender, run => the_key, headers => schedule.headers,
        attempts_max => schedule.attempts_max, backoff => schedule.backoff, deadline => schedule.deadline,
        expires_at => the_tick + schedule.expires_in, priority => schedule.priority, group_name => schedule.group_name,
        group_skips => schedule.group_skips, debounce => schedule.debounce, debounce_max => schedule.debounce_max)]);
    if found then
        insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, now(), 'scheduled')
        on conflict do nothing;
        if schedule.group_name is not null then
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

-- Works out the state of a schedule's run from its jobs, and returns `result` updated. The job with the worst state decides: the run has
-- failed as soon as one job needs an operator. If all its jobs are deleted, `check_at` becomes null.
create or replace function gaia.judge_cron_run(result gaia.cron_result) returns gaia.cron_result
language plpgsql stable as $$
declare
    jobs_max constant integer := 100000;
    failed constant text[] := '{discarded, indeterminate, blocked}';
    -- The current state of the job that made the run count as failed or cancelled at the last check.
    cause constant text := (select gaia.state_in_run(job) from gaia.job_by_key(result.subsystem, result.key) job where run = result.run);
    worst record;
begin
    if cause = any (failed) and result.state = 'failed'
        and (cause <> 'discarded' or (select not is_dropped from gaia.job_by_key(result.subsystem, result.key))) then
        result.is_given_up := false;
        return result;
    end if;
    select subsystem, key, count(*) over () as jobs, is_given_up,
        case when shown = any (failed) then 1 when finished_at is null then 2 when shown = 'cancelled' then 3 else 4 end as rank,
        case when shown = 'blocked' then shown when shown <> 'succeeded' then (gaia.last_error(errors)).code end as code
    into worst
    from (
        select *, case when state = 'succeeded' then state else gaia.state_in_run(job) end as shown,
            is_dropped as is_given_up
        from gaia.job where run = result.run order by created_at desc limit jobs_max
    ) latest
    order by rank, is_given_up, created_at limit 1;
    if not found then
        result.check_at := null;
        result.state := case result.state when 'running' then 'unknown' else result.state end;
    -- If retention has deleted the job that made the run failed or cancelled, the remaining jobs could make the run look successful.
    -- So in that case we keep the run's state, unless another job has failed.
    elsif result.key is null or cause is not null or worst.rank = 1 then
        result.state := case worst.rank when 1 then 'failed' when 2 then 'running' when 3 then 'cancelled'
            else case when worst.jobs < jobs_max then 'succeeded' else 'unknown' end end;
        result.subsystem := case when worst.rank in (1, 3) then worst.subsystem end;
        result.key := case when worst.rank in (1, 3) then worst.key end;
        result.code := case when worst.rank in (1, 3) then worst.code end;
        result.is_given_up := worst.is_given_up;
    end if;
    return result;
end $$;

-- Updates the states of the runs in gaia.cron_result that are due for a check. We stop after about 100 ms, so that no tick is late.
-- No state is final: a run's job can still be in the broker, or be retried. So we check a run at growing intervals until its jobs are gone.
create or replace function gaia.judge_cron_runs(the_term bigint) returns integer
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    result gaia.cron_result;
    began timestamptz;
    judged integer := 0;
begin
    for result in
        select * from gaia.cron_result
        where check_at <= now() and exists (select from gaia.leader where term = the_term)
        order by check_at limit 500
        for no key update skip locked
    loop
        began := clock_timestamp();
        exit when judged > 0 and began > statement_timestamp() + interval '100 milliseconds';
        result := gaia.judge_cron_run(result);
        update gaia.cron_result
        set state = result.state, subsystem = result.subsystem, key = result.key, code = result.code,
            is_given_up = result.is_given_up, checked_at = now(),
            check_at = case when result.check_at is not null then now() + greatest(
                '1 second', (clock_timestamp() - began) * 50,
                least((now() - at) / 10, case when result.state in ('running', 'failed') then interval '30 seconds' else '1 hour' end)) end
        where run = result.run;
        -- A schedule keeps rows for its latest 50 runs that have ended.
        delete from gaia.cron_result where run = any (array(
            select run from gaia.cron_result where run = any (array(
                select run from gaia.cron_result where name = result.name and state <> 'running' order by at desc offset 50))
            for update skip locked));
        judged := judged + 1;
    end loop;
    return judged;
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
