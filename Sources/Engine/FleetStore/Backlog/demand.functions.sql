-- Tells an autoscaler how many jobs could start if there were more workers. See docs/scaling.md.
--
-- A job whose wait is over becomes 'ready' only at the next pick, and there may be no worker to pick. So we count such jobs as well as the
-- ready ones. These functions do not lock the backlog. Each of their scans follows an index and has a limit.

-- The next four functions each read a limited number of rows in index order. operating.queries.sql uses them too.

-- Returns a type's lanes (per-subject queues) that have jobs and are not closed by a limit, in pick order.
create or replace function gaia.best_lanes(the_subsystem text, the_type text, at_most bigint) returns setof gaia.lane
language sql stable as $$
    select * from gaia.lane where subsystem = the_subsystem and type = the_type and head is not null and opens_at is null
    order by generation desc, priority desc, pass, head limit at_most
$$;

create or replace function gaia.taken_jobs(the_subsystem text, at_most bigint) returns setof gaia.backlog
language sql stable as $$
    select * from gaia.backlog where subsystem = the_subsystem and taken_at is not null order by subject limit at_most
$$;

create or replace function gaia.blocked_jobs(the_subsystem text, at_most bigint) returns setof gaia.backlog
language sql stable as $$
    select * from gaia.backlog where subsystem = the_subsystem and state = 'blocked' order by position limit at_most
$$;

-- The jobs that wait in the backlog for their group, for a time, or for a limit. `at_most` applies to each of the three.
create or replace function gaia.unready_jobs(the_subsystem text, at_most bigint) returns setof gaia.backlog
language sql stable as $$
    (select * from gaia.backlog where subsystem = the_subsystem and state in ('new', 'behind') order by group_name limit at_most)
    union all
    (select * from gaia.backlog where subsystem = the_subsystem and state = 'away' and not_before is not null
        order by not_before limit at_most)
    union all
    (select entry.* from gaia.limit_wait, lateral (
        select * from gaia.backlog where limit_name = limit_wait.name and subsystem = the_subsystem and state = 'limited'
        order by priority limit at_most) entry
    where limit_wait.subsystem = the_subsystem limit at_most)
$$;

-- Returns how many more jobs can start now in a subsystem, or in one of its types or subjects, given its pauses and limits.
create or replace function gaia.start_room(the_subsystem text, the_type text, the_subject text, has_limits boolean) returns integer
language plpgsql as $$
begin
    if the_subject is null then
        if exists (select from gaia.pause where scope in ('*', the_subsystem, the_type)) then
            return 0;
        end if;
    end if;
    return case when has_limits then (gaia.limit_room(the_subsystem, the_type, the_subject)).room else 1000000 end;
end $$;

-- Counts the jobs of a backlog that can start within the limits of their types and subjects. `since` is when the oldest became ready.
create or replace function gaia.backlog_demand(
    target gaia.subsystem, has_limits boolean, count_max integer, out jobs bigint, out since timestamptz)
language plpgsql as $$
declare
    -- We read fewer rows if there are limits, because looking up a subject's limit costs much more than counting a job.
    sample_max constant integer := case when has_limits then 2000 else 10000 end;
begin
    with lanes as materialized (
        select lane from gaia.open_types(target.name) as open (type), gaia.best_lanes(target.name, open.type, sample_max) lane
        -- Skip jobs that the live workers cannot run, since more of the same workers would not help. Without workers, count all jobs.
        where gaia.is_served(open.type) and (lane.roots = '{}' or gaia.is_served(open.type, lane.roots))
           or not exists (select from gaia.worker where state = 'live' and mode = 'push' and target.name = any (subsystems))
        union all
        (select lane from gaia.lane where subsystem = target.name and opens_at <= now() order by opens_at limit sample_max)
    ), in_lanes as (
        -- We read no more jobs of a lane than its limits allow. Otherwise many jobs that wait for one limit could fill the whole count.
        select entry.*
        from (
            select array_agg(lane order by (lane).head) as lanes, gaia.start_room(target.name, (lane).type, null, has_limits) as type_room
            from lanes group by (lane).type order by min((lane).head)
        ) of_type
        cross join lateral (
            select type, subject, ready_at
            from unnest(of_type.lanes) lane, gaia.start_room(target.name, null, subject, has_limits) subject_room,
                gaia.lane_jobs(target.name, subject, priority, type, roots, head, subject_room)
            limit type_room
        ) entry
        limit count_max
    ), releasable as (
        -- Find the jobs that wait for a limit which now has room for them. The next pick would make them ready.
        select type, subject, due.opens_at
        from (select * from gaia.limit_wait where subsystem = target.name and opens_at <= now() order by opens_at limit sample_max) due
        cross join lateral gaia.limit_of(due.name) rule
        cross join lateral (
            select type, subject from gaia.backlog
            where limit_name = due.name and subsystem = target.name and state = 'limited'
            order by priority desc
            limit greatest(0, least(sample_max, case when rule.rate is not null then floor(rule.burst) end, rule.concurrency - (
                select count(*) from (
                    select from gaia.backlog where limit_name = due.name and subsystem = target.name and state in ('ready', 'taken')
                    limit coalesce(rule.concurrency, 0)) released)))
        ) entry
        where rule.closed_until is null
        limit sample_max
    ), counted as materialized (
        select type, subject, count(*) as jobs, min(ready_at) as since
        from (
            select * from in_lanes
            union all
            select * from releasable
            union all
            (select type, subject, not_before from gaia.backlog
                where subsystem = target.name and state = 'away' and not_before <= now() order by not_before limit sample_max)
        ) entry
        group by type, subject
    ), rooms as materialized (
        select (select jsonb_object_agg(type, gaia.start_room(target.name, type, null, has_limits))
                from (select distinct type from counted) types) as of_types,
            (select jsonb_object_agg(subject, gaia.start_room(target.name, null, subject, has_limits))
                from (select distinct subject from counted) subjects) as of_subjects
    ), allowed as materialized (
        select counted.*, type_room, subject_room, least(counted.jobs, type_room, subject_room) as starts
        from counted, rooms, lateral (select (of_types -> type)::integer, (of_subjects -> subject)::integer) room (type_room, subject_room)
    )
    select coalesce(least(
            (select sum(starts) from (select least(sum(starts), min(type_room)) as starts from allowed group by type) types),
            (select sum(starts) from (select least(sum(starts), min(subject_room)) as starts from allowed group by subject) subjects)), 0),
        (select min(allowed.since) from allowed where starts > 0)
    into jobs, since;
end $$;

-- Counts a subsystem's running jobs, and its jobs that could start, whether they wait in the backlog, in the broker or inside workers.
-- `messages` and `consumers` are the broker's counts for the subsystem's queue, or null if the broker does not answer.
create or replace function gaia.measure_demand(
    target gaia.subsystem, messages bigint, consumers bigint, count_max integer,
    out ready bigint, out running bigint, out oldest_seconds double precision)
language plpgsql as $$
declare
    has_limits constant boolean := gaia.has_limits(target.name);
    room constant integer := least(count_max, gaia.start_room(target.name, null, null, has_limits));
    -- We cannot see the types of the messages in the broker. So we cap their count at the sum of what each type's limit allows. Null, for
    -- no cap, if the subsystem has no registered types.
    types_room constant bigint := (
        select sum(gaia.start_room(target.name, name, null, has_limits)) from gaia.job_type where split_part(name, '.', 1) = target.name);
    held record;
    seen gaia.queue_wait;
    unreported bigint;
    queued_since timestamptz;
    stored_jobs bigint := 0;
    stored_since timestamptz;
begin
    -- A worker's report on a subsystem also counts slots as busy that are only reserved for a pick. So we cap it at `worker.busy`.
    select coalesce(sum(least(coalesce((report -> 'busy')::bigint, 0), worker.busy)), 0) as busy,
        coalesce(sum((report -> 'waiting')::bigint), 0) as waiting, now() - gaia.from_ms(max((report -> 'waited_ms')::bigint)) as since,
        min(case when report is null then '-infinity' else renewed_at end) as reported_at
    into held
    from gaia.worker, jsonb_extract_path(worker.load, target.name) report
    where state <> 'gone' and mode = 'push' and target.name = any (subsystems);
    running := greatest(held.busy, (select count(*) from gaia.taken_jobs(target.name, count_max)));

    select * into seen from gaia.queue_wait where subsystem = target.name;
    unreported := seen.messages - messages - greatest(0, held.busy + held.waiting - seen.held);
    seen.fell_at := coalesce(seen.fell_at, now());
    if unreported > 0 and held.reported_at < seen.fell_at and now() - seen.fell_at between '0' and '10 seconds'
        and not gaia.uses_backlog(target.name) then
        -- Messages have left the queue, but the workers have not reported them yet. We still count them. Otherwise a scaler would stop
        -- the workers that it has just started.
        messages := messages + unreported;
        update gaia.queue_wait set fell_at = seen.fell_at where subsystem = target.name returning since into queued_since;
    elsif messages > 0 then
        -- The broker does not tell us how old its messages are. Workers hold the oldest ones, so we use the age that they report. If the
        -- queue has no consumers, we keep our last estimate.
        queued_since := least(now(), held.since, case consumers when 0 then seen.since end);
        insert into gaia.queue_wait values (target.name, queued_since, messages, held.busy + held.waiting)
        on conflict (subsystem) do update set since = excluded.since, messages = excluded.messages, held = excluded.held, fell_at = null;
    elsif messages = 0 then
        delete from gaia.queue_wait where subsystem = target.name;
    end if;
    if room > 0 and exists (select from gaia.backlog_clock where subsystem = target.name) then
        select * into stored_jobs, stored_since from gaia.backlog_demand(target, has_limits, room);
    end if;
    ready := least(room, greatest(stored_jobs, least(types_room, stored_jobs + coalesce(messages, 0) + held.waiting)));
    oldest_seconds := case when ready = 0 then 0
        else greatest(0, date_part('epoch', now() - least(stored_since, queued_since, held.since))) end;
end $$;

-- The slots and jobs of each remote worker by subsystem, which other workers report in `load`. Its subsystems share its slots, so each
-- has those that the others do not use.
create or replace view gaia.remote_load as
select worker.id as worker, served as subsystem, held.own as busy, worker.slots - held.others as slots
from gaia.worker, unnest(worker.subsystems) served, lateral (
    select count(*) filter (where subsystem = served) as own, count(*) filter (where subsystem <> served) as others
    from gaia.backlog where backlog.worker = worker.id and backlog.epoch = worker.epoch) held
where worker.mode = 'remote' and worker.state <> 'gone';
