-- Which jobs of the backlog start next.
--
-- The highest priority comes first. Within a priority, subjects share the slots by stride scheduling (Waldspurger and Weihl, 1995): the
-- next slot goes to the subject with the lowest pass. A pass is the slot time that the subject has really used, divided by its weight,
-- so no run time has to be guessed. Each running job counts for one more second. That spreads the slots at once, before any time
-- has passed.
--
-- In the mode fair, a pick reads a few more lanes than it wants jobs, from an index. Its cost does not depend on the number of jobs,
-- subjects or groups.

-- How long until a pick can find something, in ms. Null if nothing waits that time alone makes ready.
create or replace function gaia.backlog_wait_ms(the_subsystem text, counts_ready boolean default true) returns bigint
language plpgsql stable as $$
begin
    if counts_ready and exists (select from gaia.lane where subsystem = the_subsystem and head is not null and opens_at is null) then
        return 0;
    end if;
    return gaia.ms_until(least(
        (select opens_at from gaia.lane where subsystem = the_subsystem and opens_at is not null order by opens_at limit 1),
        (select opens_at from gaia.limit_wait where subsystem = the_subsystem order by opens_at limit 1),
        (select not_before from gaia.backlog
            where subsystem = the_subsystem and state = 'away' and not_before is not null order by not_before limit 1)));
end $$;

create or replace function gaia.ms_until(moment timestamptz) returns bigint
language plpgsql as $$
begin
    return case when moment < 'infinity' then greatest(0, ceil(date_part('epoch', moment - clock_timestamp()) * 1000))::bigint end;
end $$;

-- Locks the backlog of a subsystem, and makes the jobs ready whose time has come.
create or replace function gaia.wake_backlog(the_subsystem text) returns gaia.backlog_clock
language plpgsql as $$
declare
    clock constant gaia.backlog_clock := gaia.lock_backlog(the_subsystem);
    moment constant timestamptz := clock_timestamp();
    keys text[];
begin
    if clock.picked_at > moment then
        perform gaia.forget_waits(the_subsystem);
        update gaia.backlog_clock set picked_at = moment where subsystem = the_subsystem;
    end if;
    if gaia.backlog_wait_ms(the_subsystem, false) is distinct from 0 then
        return clock;
    end if;
    update gaia.lane set opens_at = null
    where ctid = any (array(
        select ctid from gaia.lane where subsystem = the_subsystem and opens_at <= moment order by opens_at limit 1000));
    keys := array(
        select key from gaia.backlog where subsystem = the_subsystem and state = 'away' and not_before <= moment
        order by not_before limit 1000);
    update gaia.backlog set state = 'ready', ready_at = not_before, not_before = null where key = any (keys) and subsystem = the_subsystem;
    perform gaia.open_lanes(clock, keys || array(
        select unnest(gaia.release_limited(w))
        from (select w from gaia.limit_wait w where subsystem = the_subsystem and opens_at <= moment order by opens_at limit 50) due));
    return clock;
end $$;

-- Gives ready jobs to workers. The arrays have one element for each job. The caller has locked the backlog.
create or replace function gaia.take(the_subsystem text, keys text[], workers bigint[], epochs integer[], requests text[]) returns void
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
begin
    update gaia.backlog b
    set state = 'taken', worker = t.worker, epoch = t.epoch, request = t.request, taken_at = moment, is_replaceable = false
    from (
        select (select ctid from gaia.backlog where key = n.key and subsystem = the_subsystem) as row_id, n.*
        from unnest(keys, workers, epochs, requests) as n (key, worker, epoch, request)
        offset 0
    ) t
    where b.ctid = t.row_id;
end $$;

-- The types that have an open lane, with one index lookup for each.
create or replace function gaia.open_types(the_subsystem text) returns setof text
language plpgsql stable rows 5 as $$
begin
    return query
    with recursive found (type) as (
        (select type from gaia.lane where subsystem = the_subsystem and head is not null and opens_at is null order by type limit 1)
        union all
        select l.type
        from found f
        cross join lateral (
            select type from gaia.lane
            where subsystem = the_subsystem and type > f.type and head is not null and opens_at is null
            order by type limit 1
        ) l
    )
    select type from found;
end $$;

-- Chooses up to `wanted` jobs of the highest priority that these types have, and moves their lanes on. `rooms` has the most jobs of each
-- type. Lanes may have fewer jobs than their share, so the caller asks again for the rest. `lowest_pass` is null if no lane is open.
create or replace function gaia.choose_jobs(
    clock gaia.backlog_clock, types text[], rooms integer[], wanted integer, priority_min integer, priority_max integer,
    has_limits boolean, out keys text[], out lowest_pass double precision)
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
    -- Some more than are needed, because the passes in the index do not count running jobs.
    lanes_max constant integer := wanted + 16;
    best gaia.lane[];
    turns bigint[];
begin
    -- In the mode fifo, jobs start in their order, whatever their subjects. This reads all lanes of the types.
    if not has_limits and not gaia.is_fair(clock.subsystem) then
        best := array(
            select l from gaia.lane l
            where subsystem = clock.subsystem and type = any (types) and priority between priority_min and priority_max
              and head is not null and opens_at is null
            order by priority desc, head
            limit wanted + 1);
        with ready as materialized (
            -- A lane that is not among the best can have any job behind the head of the last one.
            select l.subject, l.type, b.key, b.turn, row_number() over (order by b.turn) <= wanted
                and (b.turn <= best[wanted + 1].head or best[wanted + 1].priority is distinct from l.priority) as is_chosen
            from unnest(best) l
            left join lateral (
                select key, turn from gaia.backlog
                where subsystem = clock.subsystem and subject = l.subject and priority = l.priority and type = l.type
                  and state = 'ready' and turn >= l.head
                order by turn
                limit wanted + 1
            ) b on true
            where l.priority = best[1].priority
        ), moved as (
            update gaia.lane l set head = r.head
            from (
                select min(turn) filter (where not is_chosen) as head, (
                    select ctid from gaia.lane
                    where subject = ready.subject and subsystem = clock.subsystem and priority = best[1].priority and type = ready.type)
                from ready group by subject, type offset 0
            ) r (head, row_id)
            where l.ctid = r.row_id and l.head is distinct from r.head
        )
        select array(select key from ready where is_chosen and key is not null order by turn), case when best <> '{}' then clock.pass end
        into keys, lowest_pass;
        return;
    end if;

    -- A lane without competitors wins all slots. This gives the same result as the statement below, which takes 0.5 ms to start.
    if cardinality(types) = 1 and not has_limits then
        best := array(
            select l from gaia.lane l
            where subsystem = clock.subsystem and type = types[1] and priority between priority_min and priority_max
              and head is not null and opens_at is null
            order by priority desc, pass, head
            limit 2);
        if best[1].priority is distinct from best[2].priority and best[1].charged_at between moment - interval '1 second' and moment then
            select coalesce((array_agg(key))[:wanted], '{}'), array_agg(turn) into keys, turns
            from (
                select key, turn from gaia.backlog
                where subsystem = clock.subsystem and subject = best[1].subject and priority = best[1].priority and type = types[1]
                  and state = 'ready' and turn >= best[1].head
                order by turn
                limit wanted + 1
            ) b;
            lowest_pass := greatest(best[1].pass, clock.pass);
            update gaia.lane set pass = lowest_pass, head = case when type = types[1] then turns[wanted + 1] else head end
            where subject = best[1].subject and subsystem = clock.subsystem and priority = best[1].priority;
            return;
        end if;
    end if;

    with candidate as materialized (
        select *, count(*) over () > 1 or charged_at not between moment - interval '1 second' and moment as is_measured
        from (
            select *
            from (
                select l.*, t.room as type_room, max(l.priority) over () as top
                from unnest(types, rooms) as t (type, room)
                cross join lateral (
                    select subject, priority, type, head, pass, charged_at from gaia.lane
                    where subsystem = clock.subsystem and type = t.type and priority between priority_min and priority_max
                      and head is not null and opens_at is null
                    order by priority desc, pass, head
                    limit lanes_max
                ) l
            ) l
            where priority = top
            order by pass, head
            limit lanes_max
        ) l
    ), measured as materialized (
        -- The running jobs of a lane without competitors are counted only once a second.
        select c.subject, c.priority, c.type, c.head, c.type_room, c.pass as stored_pass, w.weight, used.jobs as running,
            coalesce(r.room, wanted) as room, r.opens_at, case when c.is_measured then moment else c.charged_at end as charged_at,
            greatest(c.pass + least(used.seconds, 600) / w.weight, clock.pass) as pass
        from candidate c
        cross join lateral (
            select coalesce((select weight from gaia.subject_weight where subject = c.subject and subsystem = clock.subsystem), 1) as weight
            offset 0
        ) w
        cross join lateral (
            select count(*) as jobs, greatest(0, date_part('epoch', sum(moment - greatest(taken_at, c.charged_at)))) as seconds
            from gaia.backlog
            where c.is_measured and subsystem = clock.subsystem and subject = c.subject and priority = c.priority and taken_at is not null
        ) used
        left join lateral (select * from gaia.limit_room(clock.subsystem, null, c.subject) where has_limits offset 0) r on true
    ), bid as (
        -- Each lane bids for slots, each at a higher pass than the last. The nth best lane cannot win more than an nth of them.
        select *, pass + (running + nth - 1) / weight as price
        from (
            select l.*, row_number() over (partition by subject order by round, head) as nth
            from (select *, row_number() over (order by pass + running / weight, stored_pass, head) as rank from measured) l,
                generate_series(1, least(room, ceil(wanted::float8 / rank)::integer)) as round
        ) b
        where nth <= room
    ), won as (
        select subject, type, count(*) as slots, min(price) as price
        from (
            select *
            from (select *, row_number() over (partition by type order by price, stored_pass, head) as nth_of_type from bid) b
            where nth_of_type <= type_room
            order by price, stored_pass, head
            limit wanted
        ) b
        group by subject, type
    ), served as materialized (
        select l.*, ready.keys[:l.slots] as keys, ready.turns[l.slots + 1] as next_head
        from (
            -- Not a join, because that would compare each lane with each winner.
            select subject, type, min(priority) as priority, min(head) as head, min(pass) as pass, min(stored_pass) as stored_pass,
                min(charged_at) as charged_at, min(opens_at) as opens_at, sum(slots)::integer as slots, min(price) as price
            from (
                select subject, type, priority, head, pass, stored_pass, charged_at, opens_at, 0 as slots, null as price from measured
                union all
                select subject, type, null, null, null, null, null, null, slots, price from won
            ) l
            group by subject, type
        ) l
        cross join lateral (
            select array_agg(key) as keys, array_agg(turn) as turns
            from (
                select key, turn from gaia.backlog
                where l.slots > 0 and subsystem = clock.subsystem and subject = l.subject and priority = l.priority and type = l.type
                  and state = 'ready' and turn >= l.head
                order by turn
                limit l.slots + 1
            ) b
        ) ready
    ), moved as (
        -- A lane that has won nothing is written only if its place in the index is far from its pass.
        update gaia.lane l
        set pass = s.pass, charged_at = s.charged_at, opens_at = coalesce(s.opens_at, l.opens_at),
            head = case when s.heads ? l.type then (s.heads ->> l.type)::bigint else l.head end
        from (
            select lane.row_id, s.*
            from (
                select subject, priority, min(pass) as pass, min(charged_at) as charged_at, min(opens_at) as opens_at,
                    jsonb_object_agg(type, next_head) filter (where slots > 0) as heads
                from served
                where slots > 0 or opens_at is not null or pass > stored_pass + 1
                group by subject, priority
            ) s
            cross join lateral (
                select ctid as row_id from gaia.lane where subject = s.subject and subsystem = clock.subsystem and priority = s.priority offset 0
            ) lane
            offset 0
        ) s
        where l.ctid = s.row_id
    )
    select array(select key from served, unnest(served.keys) with ordinality as k (key, nth) order by nth, price, stored_pass, head),
        (select min(pass) from measured)
    into keys, lowest_pass;
end $$;

-- Gives workers the next jobs of a subsystem. The arrays have one element for each request; several workers can share a pick if they run
-- the same types. A request that has got jobs before, or whose epoch has ended, gets none. The workers then read their rows of
-- gaia.backlog by worker and request.
-- - types: null for all.
-- - wait_ms: when a pick can find more without a notification on 'gaia_backlog'. Null for never.
create or replace function gaia.pick(
    the_subsystem text, types text[], workers bigint[], epochs integer[], requests text[], wanted integer[],
    priority_min integer default -100, priority_max integer default 2000, out keys text[], out wait_ms bigint)
language plpgsql as $$
declare
    clock gaia.backlog_clock;
    has_limits boolean;
    slots record;
    room integer;
    opens_at timestamptz;
    open record;
    chosen record;
    taken integer := 0;
begin
    keys := '{}';
    wait_ms := gaia.backlog_wait_ms(the_subsystem);
    if wait_ms is distinct from 0 then
        return;
    end if;
    clock := gaia.wake_backlog(the_subsystem);
    has_limits := gaia.has_limits(the_subsystem);
    select array_agg(r.worker) as workers, array_agg(r.epoch) as epochs, array_agg(r.request) as requests, count(*) as count into slots
    from (
        select * from unnest(workers, epochs, requests, wanted) as r (worker, epoch, request, wanted)
        where gaia.epoch_lives(r.worker, r.epoch)
          and not exists (select from gaia.backlog b where b.worker = r.worker and b.request = r.request and b.subsystem || '' = the_subsystem offset 0)
        offset 0
    ) r, generate_series(1, r.wanted);
    room := slots.count;
    if has_limits then
        select least(pick_room.room, slots.count), pick_room.opens_at into room, opens_at
        from gaia.limit_room(the_subsystem, null, null) pick_room;
    end if;

    -- A round serves one priority, or finds lanes that are empty or limited. The bound keeps others from waiting for the lock.
    for round in 1..50 loop
        exit when taken = room;
        select array_agg(t.type) filter (where r.room is distinct from 0) as types,
            array_agg(coalesce(r.room, slots.count)::integer) filter (where r.room is distinct from 0) as rooms, min(r.opens_at) as opens_at
        into open
        from gaia.open_types(the_subsystem) as t (type)
        left join lateral (select * from gaia.limit_room(the_subsystem, t.type, null) where has_limits offset 0) r on true
        where coalesce(t.type = any (types), true)
          and not exists (select from gaia.pause p where p.scope in ('*', the_subsystem, t.type));
        opens_at := open.opens_at;
        exit when open.types is null;
        select * into chosen from gaia.choose_jobs(clock, open.types, open.rooms, room - taken, priority_min, priority_max, has_limits);
        exit when chosen.lowest_pass is null;
        -- The margin is for time that gaia.charge gives back. The small step lets old subjects get their turn among ever new ones.
        clock.pass := greatest(clock.pass + cardinality(chosen.keys) * 0.0001, chosen.lowest_pass - 0.1);
        perform gaia.take(the_subsystem, chosen.keys, slots.workers[taken + 1:], slots.epochs[taken + 1:], slots.requests[taken + 1:]);
        if has_limits then
            perform gaia.spend_limits(the_subsystem, chosen.keys);
        end if;
        keys := keys || chosen.keys;
        taken := cardinality(keys);
        opens_at := now();
    end loop;
    if taken > 0 then
        update gaia.backlog_clock set pass = clock.pass, picked_at = clock_timestamp() where subsystem = the_subsystem;
    end if;
    wait_ms := least(gaia.ms_until(opens_at), gaia.backlog_wait_ms(the_subsystem, false));
end $$;

revoke execute on function gaia.wake_backlog, gaia.take, gaia.choose_jobs, gaia.pick from public;
