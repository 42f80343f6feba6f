-- Tells an autoscaler how many jobs could start if there were more workers. See docs/scaling.md.
-- These functions count the backlog. `DemandSample` adds the jobs that wait in the broker and inside workers.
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
    select * from gaia.backlog where subsystem collate "C" = the_subsystem and taken_at is not null order by subject limit at_most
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

-- The lanes that a worker could pick from now, and those whose limit has opened again.
create or replace function gaia.startable_lanes(the_subsystem text, at_most integer) returns setof gaia.lane
language sql stable as $$
    select lane.* from gaia.open_types(the_subsystem) as open (type), gaia.best_lanes(the_subsystem, open.type, at_most) lane
    -- Skip jobs that the live workers cannot run, since more of the same workers would not help. Without workers, count all jobs.
    where gaia.is_served(open.type) and (lane.roots = '{}' or gaia.is_served(open.type, lane.roots))
       or not exists (select from gaia.worker where state = 'live' and mode = 'push' and the_subsystem = any (subsystems))
    union all
    (select * from gaia.lane where subsystem = the_subsystem and opens_at <= now() order by opens_at limit at_most)
$$;

-- The jobs that wait for a limit which now has room for them. The next pick would make them ready.
create or replace function gaia.releasable_jobs(the_subsystem text, at_most integer)
returns table (type text, subject text, ready_at timestamptz)
language sql stable as $$
    select type, subject, due.opens_at
    from (select * from gaia.limit_wait where subsystem = the_subsystem and opens_at <= now() order by opens_at limit at_most) due
    cross join lateral gaia.limit_of(due.name) rule
    cross join lateral (
        select type, subject from gaia.backlog
        where limit_name = due.name and subsystem = the_subsystem and state = 'limited'
        order by priority desc
        limit greatest(0, least(at_most, case when rule.rate is not null then floor(rule.burst) end, rule.concurrency - (
            select count(*) from (
                select from gaia.backlog where limit_name = due.name and subsystem = the_subsystem and state in ('ready', 'taken')
                limit coalesce(rule.concurrency, 0)) released)))
    ) entry
    where rule.closed_until is null
    limit at_most
$$;

-- Counts the jobs of a backlog that can start within the limits of their types and subjects. `since` is when the oldest became ready.
create or replace function gaia.backlog_demand(
    target gaia.subsystem, has_limits boolean, count_max integer, out jobs bigint, out since timestamptz)
language plpgsql as $$
declare
    -- We read fewer rows if there are limits, because looking up a subject's limit costs much more than counting a job.
    sample_max constant integer := case when has_limits then 2000 else 10000 end;
begin
    if count_max <= 0 or not exists (select from gaia.backlog_clock where subsystem = target.name) then
        jobs := 0;
        return;
    end if;
    with lanes as materialized (
        select lane from gaia.startable_lanes(target.name, sample_max) lane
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
    ), counted as materialized (
        select type, subject, count(*) as jobs, min(ready_at) as since
        from (
            select * from in_lanes
            union all
            select * from gaia.releasable_jobs(target.name, sample_max)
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

-- The slots and jobs of each remote worker by subsystem, which other workers report in `load`. Its subsystems share its slots, so each
-- has those that the others do not use.
create or replace view gaia.remote_load as
select worker.id as worker, served as subsystem, held.own as busy, worker.slots - held.others as slots
from gaia.worker, unnest(worker.subsystems) served, lateral (
    select count(*) filter (where subsystem = served) as own, count(*) filter (where subsystem <> served) as others
    from gaia.backlog where backlog.worker = worker.id and backlog.epoch = worker.epoch) held
where worker.mode = 'remote' and worker.state <> 'gone';
