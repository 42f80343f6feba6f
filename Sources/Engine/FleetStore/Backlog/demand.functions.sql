-- How many jobs more workers could start: what an autoscaler needs. See docs/scaling.md.
--
-- Without workers nobody calls gaia.wake_backlog. So these functions also count the jobs that it would make ready. They do not lock
-- the backlog, and each scan is bounded and has the order of its index.

-- How many more jobs the pauses and limits of a subsystem, or of one of its types or subjects, let start now.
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

-- The jobs in a backlog that the limits of their types and subjects let start, and since when the oldest has been ready.
create or replace function gaia.backlog_demand(s gaia.subsystem, has_limits boolean, count_max integer, out jobs bigint, out since timestamptz)
language plpgsql as $$
declare
    -- To look up the limit of a subject costs much more than to count a job.
    sample_max constant integer := case when has_limits then 2000 else 10000 end;
begin
    with lanes as materialized (
        select l.*
        from gaia.open_types(s.name) t
        cross join lateral (
            select l as lane from gaia.lane l
            where subsystem = s.name and type = t and head is not null and opens_at is null
            order by priority desc, pass, head limit sample_max
        ) l
        union all
        (select l from gaia.lane l where subsystem = s.name and opens_at <= now() order by opens_at limit sample_max)
    ), in_lanes as (
        -- No lane is read beyond its limits, so a flood that waits for one hides no other job.
        select b.*
        from (
            select array_agg(lane order by (lane).head) as lanes, gaia.start_room(s.name, (lane).type, null, has_limits) as room
            from lanes group by (lane).type order by min((lane).head)
        ) t
        cross join lateral (
            select b.*
            from unnest(t.lanes) l
            cross join lateral (
                select type, subject, ready_at from gaia.backlog
                where subsystem = s.name and subject = l.subject and priority = l.priority and type = l.type and state = 'ready'
                  and turn >= l.head
                order by turn limit gaia.start_room(s.name, null, l.subject, has_limits)
            ) b
            limit t.room
        ) b
        limit count_max
    ), releasable as (
        -- As in gaia.release_limited.
        select b.type, b.subject, w.opens_at
        from (select * from gaia.limit_wait where subsystem = s.name and opens_at <= now() order by opens_at limit sample_max) w
        cross join lateral gaia.limit_of(w.name) r
        cross join lateral (
            select type, subject from gaia.backlog
            where limit_name = w.name and subsystem = s.name and state = 'limited'
            order by priority desc
            limit greatest(0, least(sample_max, case when r.rate is not null then floor(r.burst) end, r.concurrency - (
                select count(*) from (
                    select from gaia.backlog
                    where limit_name = w.name and subsystem = s.name and state in ('ready', 'taken') limit coalesce(r.concurrency, 0)) u)))
        ) b
        where r.closed_until is null
        limit sample_max
    ), counted as materialized (
        select type, subject, count(*) as jobs, min(ready_at) as since
        from (
            select * from in_lanes
            union all
            select * from releasable
            union all
            (select type, subject, not_before from gaia.backlog
                where subsystem = s.name and state = 'away' and not_before <= now() order by not_before limit sample_max)
            union all
            -- It has no lanes.
            (select type, subject, ready_at from gaia.backlog
                where s.has_own_choice and subsystem = s.name and state = 'ready' order by subject, priority, type, turn limit sample_max)
        ) b
        group by type, subject
    ), rooms as materialized (
        select (select jsonb_object_agg(type, gaia.start_room(s.name, type, null, has_limits))
                from (select distinct type from counted) c) as of_types,
            (select jsonb_object_agg(subject, gaia.start_room(s.name, null, subject, has_limits))
                from (select distinct subject from counted) c) as of_subjects
    ), allowed as materialized (
        select *, least(c.jobs, type_room, subject_room) as starts
        from (select c.*, (r.of_types -> type)::integer as type_room, (r.of_subjects -> subject)::integer as subject_room from counted c, rooms r) c
    )
    select coalesce(least(
            (select sum(n) from (select least(sum(starts), min(type_room)) as n from allowed group by type) t),
            (select sum(n) from (select least(sum(starts), min(subject_room)) as n from allowed group by subject) t)), 0),
        (select min(a.since) from allowed a where starts > 0)
    into jobs, since;
end $$;

-- Adds up the backlog, the queue, and the messages that wait in workers. `messages` and `consumers` are those of the queue, or null
-- if the broker does not answer.
create or replace function gaia.measure_demand(
    s gaia.subsystem, messages bigint, consumers bigint, count_max integer,
    out ready bigint, out running bigint, out oldest_seconds double precision)
language plpgsql as $$
declare
    has_limits constant boolean := gaia.has_limits(s.name);
    room constant integer := least(count_max, gaia.start_room(s.name, null, null, has_limits));
    -- The type of a message is not known here, but it is one of these. Null if the subsystem takes any type.
    types_room constant bigint := (
        select sum(gaia.start_room(s.name, name, null, has_limits)) from gaia.job_type where split_part(name, '.', 1) = s.name);
    held record;
    seen gaia.queue_wait;
    unreported bigint;
    queued_since timestamptz;
    stored_jobs bigint := 0;
    stored_since timestamptz;
begin
    -- The busy slots of a subsystem include those that are reserved for a pick.
    select coalesce(sum(least(coalesce((l -> 'busy')::bigint, 0), w.busy)), 0) as busy, coalesce(sum((l -> 'waiting')::bigint), 0) as waiting,
        now() - max((l -> 'waited_ms')::bigint) * interval '1 millisecond' as since,
        min(case when l is null then '-infinity' else w.renewed_at end) as reported_at
    into held
    from gaia.worker w, jsonb_extract_path(w.load, s.name) l
    where w.state <> 'gone' and w.mode = 'push' and s.name = any (w.subsystems);
    running := greatest(held.busy, (
        select count(*) from (select from gaia.backlog where subsystem = s.name and taken_at is not null order by subject limit count_max) b));

    select * into seen from gaia.queue_wait where subsystem = s.name;
    unreported := seen.messages - messages - greatest(0, held.busy + held.waiting - seen.held);
    seen.fell_at := coalesce(seen.fell_at, now());
    if unreported > 0 and held.reported_at < seen.fell_at and now() - seen.fell_at between '0' and '10 seconds'
        and not gaia.uses_backlog(s.name) then
        -- Delivered messages count until the workers have reported again. Otherwise a scaler would stop those that it has just started.
        messages := messages + unreported;
        update gaia.queue_wait set fell_at = seen.fell_at where subsystem = s.name returning since into queued_since;
    elsif messages > 0 then
        -- A queue does not tell the age of its messages. While it has consumers, they hold the oldest.
        queued_since := least(now(), held.since, case consumers when 0 then seen.since end);
        insert into gaia.queue_wait values (s.name, queued_since, messages, held.busy + held.waiting)
        on conflict (subsystem) do update set since = excluded.since, messages = excluded.messages, held = excluded.held, fell_at = null;
    elsif messages = 0 then
        delete from gaia.queue_wait where subsystem = s.name;
    end if;
    if room > 0 and exists (select from gaia.backlog_clock where subsystem = s.name) then
        select * into stored_jobs, stored_since from gaia.backlog_demand(s, has_limits, room);
    end if;
    ready := least(room, greatest(stored_jobs, least(types_room, stored_jobs + coalesce(messages, 0) + held.waiting)));
    oldest_seconds := case when ready = 0 then 0 else greatest(0, date_part('epoch', now() - least(stored_since, queued_since, held.since))) end;
end $$;

revoke execute on function gaia.measure_demand from public;
