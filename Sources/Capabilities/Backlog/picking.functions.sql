-- Which jobs of the backlog start next.
--
-- The highest priority comes first. Within a priority, subjects share the slots by stride scheduling (Waldspurger and Weihl, 1995). Each
-- subject has a "pass": the slot time that it has used, divided by its weight. The next slot goes to the subject with the lowest pass, so
-- we never have to guess run times. We add one second for each running job. This spreads the slots among the subjects even before their
-- jobs have used any time.
--
-- To pick n jobs, we read a little more than n lanes (per-subject queues) from an index. So the cost does not grow with the backlog.

-- Returns the ms until a pick can find a job, or null if no time is known. If `counts_ready` is false, it ignores jobs that are ready now.
create or replace function gaia.backlog_wait_ms(the_subsystem text, counts_ready boolean default true) returns bigint
language plpgsql stable as $$
begin
    if counts_ready then
        perform from gaia.lane
        where subsystem = the_subsystem and generation = (select generation from gaia.clock_of(the_subsystem))
          and head is not null and opens_at is null
        order by type limit 1;
        if found then
            return 0;
        end if;
    end if;
    return gaia.ms_until(least(
        (select opens_at from gaia.lane where subsystem = the_subsystem and opens_at is not null order by opens_at limit 1),
        (select opens_at from gaia.limit_wait where subsystem = the_subsystem order by opens_at limit 1),
        (select not_before from gaia.backlog
            where subsystem = the_subsystem and state = 'away' and not_before is not null order by not_before limit 1)));
end $$;

-- Locks the backlog of a subsystem, and sets jobs to 'ready' if their wait for a time or a limit is over.
create or replace function gaia.wake_backlog(the_subsystem text) returns gaia.backlog_clock
language plpgsql as $$
declare
    clock constant gaia.backlog_clock := gaia.lock_backlog(the_subsystem);
    moment constant timestamptz := clock_timestamp();
    keys text[];
begin
    -- If the last pick is in the future, the database's clock was set back.
    if clock.picked_at > moment then
        perform gaia.forget_waits(the_subsystem);
        update gaia.backlog_clock set picked_at = moment where subsystem = the_subsystem;
    end if;
    if gaia.backlog_wait_ms(the_subsystem, false) is distinct from 0 then
        return clock;
    end if;
    update gaia.lane set opens_at = null
    where subsystem = the_subsystem and opens_at <= moment and subject = any (array(
        select subject from gaia.lane where subsystem = the_subsystem and opens_at <= moment order by opens_at limit 1000));
    keys := array(
        select key from gaia.backlog where subsystem = the_subsystem and state = 'away' and not_before <= moment
        order by not_before limit 1000);
    update gaia.backlog set state = 'ready', ready_at = not_before, not_before = null where key = any (keys) and subsystem = the_subsystem;
    perform gaia.open_lanes(clock, keys || array(
        select unnest(gaia.release_limited(limit_wait))
        from (
            select limit_wait from gaia.limit_wait where subsystem = the_subsystem and opens_at <= moment order by opens_at limit 50) due));
    return clock;
end $$;

-- Gives ready jobs to workers. The arrays have one element for each job. The caller has locked the backlog.
create or replace function gaia.take(clock gaia.backlog_clock, keys text[], workers bigint[], epochs integer[], requests text[])
returns void
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
begin
    update gaia.backlog
    set state = 'taken', taken_at = moment, take_number = clock.picks, is_replaceable = false, worker = given.worker, epoch = given.epoch,
        request = given.request
    from unnest(keys, workers, epochs, requests) as given (key, worker, epoch, request),
        lateral (select ctid as row_id from gaia.backlog where key = given.key and subsystem = clock.subsystem offset 0) entry
    where backlog.ctid = entry.row_id;
end $$;

-- Lists the types that have an open lane: ready jobs of a subject whose limit is not used up. It needs one index lookup for each type.
create or replace function gaia.open_types(the_subsystem text) returns setof text
language plpgsql stable rows 5 as $$
begin
    return query
    with recursive known (type, generation) as (
        (select type, generation from gaia.lane
            where subsystem = the_subsystem and generation = (select generation from gaia.clock_of(the_subsystem))
              and head is not null and opens_at is null
            order by type limit 1)
        union all
        select next.* from known, lateral (
            select type, generation from gaia.lane
            where subsystem = the_subsystem and type > known.type and generation = known.generation
              and head is not null and opens_at is null
            order by type limit 1) next
    )
    select type from known;
end $$;

-- Whether a job of this type is ready, must run alone, and needs none of the roots in `lacks`. Such jobs come first, so we read one lane.
create or replace function gaia.is_next_alone(the_subsystem text, the_type text, lacks text[] default '{}') returns boolean
language plpgsql stable as $$
begin
    return (
        select must_run_alone from gaia.lane
        where subsystem = the_subsystem and type = the_type and generation = (select generation from gaia.clock_of(the_subsystem))
          and head is not null and opens_at is null and not roots && lacks
        order by priority desc, pass, head limit 1) is true;
end $$;

-- Chooses up to `wanted` jobs in order of arrival, whatever their subjects, for the mode 'fifo'. It moves each lane's `head` past the
-- chosen jobs. `lowest_pass` is null if there was no lane to choose from.
create or replace function gaia.choose_oldest_jobs(
    clock gaia.backlog_clock, types text[], lacks text[], wanted integer, skips_alone boolean,
    out keys text[], out lowest_pass double precision)
language plpgsql as $$
declare
    best constant gaia.lane[] := array(
        select lane from unnest(types) as given (type), lateral (
            select lane from gaia.lane
            where subsystem = clock.subsystem and type = given.type and generation = clock.generation
              and not (must_run_alone and skips_alone) and head > 0 and opens_at is null and not roots && lacks
            order by priority desc, head limit wanted + 1) oldest
        order by (lane).priority desc, (lane).head limit wanted + 1);
begin
    with ready as materialized (
        -- We read only the `wanted + 1` oldest lanes. A job that arrived after the first job of the last of them could overtake a job in a
        -- lane that we have not read. So we do not choose such a job in this call.
        select lane.subject, lane.type, lane.roots, key, turn, row_number() over (order by turn) <= wanted
            and (turn <= best[wanted + 1].head or best[wanted + 1].priority is distinct from lane.priority) as is_chosen
        from unnest(best) lane
        left join gaia.lane_jobs(clock.subsystem, lane.subject, lane.priority, lane.type, lane.roots, lane.head, wanted + 1) on true
        where lane.priority = best[1].priority
    ), moved as (
        update gaia.lane set head = rest.head
        from (select subject, type, roots, min(turn) filter (where not is_chosen) as head from ready group by subject, type, roots) rest
        where lane.head is distinct from rest.head and lane.ctid = (
            select ctid from gaia.lane
            where subject = rest.subject and subsystem = clock.subsystem and generation = clock.generation
              and priority = best[1].priority and type = rest.type and roots = rest.roots)
    )
    select array(select key from ready where is_chosen and key is not null order by turn), case when best <> '{}' then clock.pass end
    into keys, lowest_pass;
end $$;

-- Chooses up to `wanted` jobs of these types, all of the highest waiting priority, and shares them fairly among subjects. It moves each
-- lane's `head` past them. It can return too few if a subject has fewer jobs than its share, so the caller asks again for the rest.
-- - rooms: how many jobs of each type can start.
-- - lowest_pass: the least slot time that a competing subject has used, divided by its weight. Null if there was no lane to choose from.
create or replace function gaia.choose_jobs(
    clock gaia.backlog_clock, types text[], lacks text[], rooms integer[], wanted integer, skips_alone boolean,
    has_limits boolean, out keys text[], out lowest_pass double precision)
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
    -- The index sorts lanes by their stored `pass`, which lacks the latest time of running jobs. So the best lanes can be a little further
    -- down, and we read 16 extra.
    lanes_max constant integer := wanted + 16;
    best gaia.lane[];
    turns bigint[];
begin
    -- Shortcut: if only one lane competes, it gets all slots. The large statement below gives the same result, but takes 0.5 ms to start.
    if cardinality(types) = 1 and not has_limits then
        best := array(
            select lane from gaia.lane
            where subsystem = clock.subsystem and type = types[1] and generation = clock.generation
              and not (must_run_alone and skips_alone) and head is not null and opens_at is null and not roots && lacks
            order by priority desc, pass, head limit 2);
        if best[1].priority is distinct from best[2].priority and best[1].charged_at between moment - interval '1 second' and moment then
            select coalesce((array_agg(key))[:wanted], '{}'), array_agg(turn) into keys, turns
            from gaia.lane_jobs(clock.subsystem, best[1].subject, best[1].priority, types[1], best[1].roots, best[1].head, wanted + 1);
            lowest_pass := greatest(best[1].pass, clock.pass);
            update gaia.lane
            set pass = lowest_pass, head = case when type = types[1] and roots = best[1].roots then turns[wanted + 1] else head end
            where subject = best[1].subject and subsystem = clock.subsystem and generation = clock.generation
              and priority = best[1].priority;
            return;
        end if;
    end if;

    with candidate as materialized (
        -- 1. Find the top-priority lanes with the least used slot time (`pass`). A lane without competitors is measured only once a second.
        select *, count(*) over () > 1 or charged_at not between moment - interval '1 second' and moment as is_measured,
            coalesce((select weight from gaia.subject_weight where subject = lowest.subject and subsystem = clock.subsystem), 1) as weight
        from (
            select *
            from (
                select lane.*, given.type_room, max(priority) over () as top_priority
                from unnest(types, rooms) as given (type, type_room)
                cross join lateral (
                    select subject, priority, type, roots, head, pass, charged_at from gaia.lane
                    where subsystem = clock.subsystem and type = given.type and generation = clock.generation
                      and not (must_run_alone and skips_alone) and head is not null and opens_at is null and not roots && lacks
                    order by priority desc, pass, head limit lanes_max
                ) lane
            ) of_all_types
            where priority = top_priority
            order by pass, head limit lanes_max
        ) lowest
    ), measured as materialized (
        -- 2. Add the time of each subject's running jobs to its `pass`, and look up how many more jobs its limit allows.
        select subject, priority, type, roots, head, type_room, pass as stored_pass, weight, running, coalesce(room, wanted) as room,
            opens_at, case when is_measured then moment else charged_at end as charged_at,
            greatest(pass + least(seconds, 600) / weight, clock.pass) as pass
        from candidate
        cross join lateral (
            select count(*) as running, greatest(0, date_part('epoch', sum(moment - greatest(taken_at, charged_at)))) as seconds
            from gaia.backlog
            where is_measured and subsystem collate "C" = clock.subsystem and subject = candidate.subject and priority = candidate.priority
              and taken_at is not null and take_number >= clock.oldest_take
        ) used
        left join lateral (select * from gaia.limit_room(clock.subsystem, null, subject) where has_limits) allowed on true
    ), bid as (
        -- 3. Each lane bids once for each slot that it could fill. The price is the subject's `pass` plus 1 s / weight for each job that
        -- the subject would already be running. The nth best lane cannot win more than 1/n of the slots, so it bids for no more.
        select *, pass + (running + nth - 1) / weight as price
        from (
            select ranked.*, row_number() over (partition by subject order by round, head) as nth
            from (select *, row_number() over (order by pass + running / weight, stored_pass, head) as rank from measured) ranked,
                generate_series(1, least(room, ceil(wanted::float8 / rank)::integer)) as round
        ) numbered
        where nth <= room
    ), won as (
        -- 4. Give the slots to the bids with the lowest prices, but give no type more than its limit allows.
        select subject, type, roots, count(*) as slots, min(price) as price
        from (
            select *
            from (select *, row_number() over (partition by type order by price, stored_pass, head) as nth_of_type from bid) numbered
            where nth_of_type <= type_room
            order by price, stored_pass, head limit wanted
        ) winner
        group by subject, type, roots
    ), served as materialized (
        -- 5. Read the jobs of each lane that has won slots. Read one extra job, which becomes the lane's new `head`.
        select lane.*, ready.keys[:slots] as keys, ready.turns[slots + 1] as next_head
        from (
            -- A join of `measured` and `won` would compare each lane with each winner. Grouping them is cheaper.
            select subject, type, roots, min(priority) as priority, min(head) as head, min(pass) as pass, min(stored_pass) as stored_pass,
                min(charged_at) as charged_at, min(opens_at) as opens_at, sum(slots)::integer as slots, min(price) as price
            from (
                select subject, type, roots, priority, head, pass, stored_pass, charged_at, opens_at, 0 as slots, null as price
                from measured
                union all
                select subject, type, roots, null, null, null, null, null, null, slots, price from won
            ) part
            group by subject, type, roots
        ) lane
        cross join lateral (
            select array_agg(key) as keys, array_agg(turn) as turns
            from gaia.lane_jobs(clock.subsystem, subject, priority, type, roots, head, slots + 1) where slots > 0
        ) ready
    ), moved as (
        -- 6. Save the new `pass` and `head` values. To save writes, skip a subject that got no slot, unless it has hit its limit or its
        -- `pass` has risen by more than a second.
        update gaia.lane
        set pass = changed.pass, charged_at = changed.charged_at, opens_at = coalesce(changed.opens_at, lane.opens_at),
            head = case when heads ? (type || roots::text) then (heads ->> (type || roots::text))::bigint else head end
        from (
            select subject, priority, min(pass) as pass, min(charged_at) as charged_at, min(opens_at) as opens_at,
                jsonb_object_agg(type || roots::text, next_head) filter (where slots > 0) as heads
            from served
            where slots > 0 or opens_at is not null or pass > stored_pass + 1
            group by subject, priority
        ) changed
        cross join lateral (
            select ctid as row_id from gaia.lane
            where subject = changed.subject and subsystem = clock.subsystem and generation = clock.generation
              and priority = changed.priority
            offset 0
        ) stored
        where lane.ctid = row_id
    )
    select array(select key from served, unnest(served.keys) with ordinality as chosen (key, nth) order by nth, price, stored_pass, head),
        (select min(pass) from measured)
    into keys, lowest_pass;
end $$;

-- Lets the function in gaia.subsystem.chooser choose one job for a worker. `lowest_pass` is null if it has chosen none.
--
-- The chooser gets the worker's id, `has_limits` and `settings`, and returns the key of a ready job, or null. It must respect the limits of
-- subjects, and decides itself what priorities mean. We do not move the lane's `head` here, so its feature must call gaia.advance_lane.
create or replace function gaia.ask_chooser(
    clock gaia.backlog_clock, chooser text, the_worker bigint, has_limits boolean, settings jsonb,
    out keys text[], out lowest_pass double precision)
language plpgsql as $$
begin
    execute format('select array_remove(array[gaia.%I($1, $2, $3)], null)', chooser) into keys using the_worker, has_limits, settings;
    lowest_pass := case when keys <> '{}' then clock.pass end;
end $$;

-- Call this when a job of a subsystem with a chooser is no longer ready. If it was the first of its lane, `head` moves on to the next.
create or replace function gaia.advance_lane(entry gaia.backlog) returns void
language plpgsql as $$
begin
    update gaia.lane
    set head = (select turn from gaia.lane_jobs(lane.subsystem, lane.subject, lane.priority, lane.type, lane.roots, lane.head, 1))
    where subject = entry.subject and subsystem = entry.subsystem and priority = entry.priority and type = entry.type
      and generation = (select generation from gaia.clock_of(entry.subsystem)) and head = entry.turn;
end $$;

-- Keeps picks fast while an old snapshot is open, such as that of pg_dump. The indexes then keep every old version of a lane or taken job.
-- To skip those versions, our queries ask only for lanes of the current `generation`, and for jobs with `take_number >= oldest_take`.
-- This function raises both values in `clock`, which the caller must then store.
--
-- Raising the generation rewrites every lane under the lock. So we do it less often if there are many lanes, and not at all above 1,000.
create or replace function gaia.skip_old_versions(clock gaia.backlog_clock) returns gaia.backlog_clock
language plpgsql as $$
declare
    lanes_max constant integer := 1000;
    subjects constant text[] := array(
        (select subject from gaia.lane
            where subsystem = clock.subsystem and generation = clock.generation and head is not null and opens_at is null order by type)
        union all
        (select subject from gaia.lane where subsystem = clock.subsystem and opens_at is not null order by opens_at)
        union all
        (select subject from gaia.lane
            where subsystem = clock.subsystem and generation = clock.generation and head is null order by charged_at)
        limit lanes_max + 1);
begin
    if cardinality(subjects) <= lanes_max then
        update gaia.lane set generation = generation + 1
        where subject = any (subjects) and subsystem = clock.subsystem and generation = clock.generation;
        clock.generation := clock.generation + 1;
    end if;
    clock.skip_at := clock.picks + 32 + cardinality(subjects);
    clock.oldest_take := (
        select coalesce(min(take_number), clock.oldest_take) from gaia.backlog
        where subsystem collate "C" = clock.subsystem and taken_at is not null and take_number >= clock.oldest_take);
    return clock;
end $$;

-- Does the work of gaia.pick, for a caller that has called gaia.wake_backlog. Get a new `clock` from gaia.lock_backlog for each call.
-- - chooser_settings: for gaia.ask_chooser.
-- - opens_at: when a limit lets more jobs start, or now if jobs may be left. Null if no time is known.
create or replace function gaia.pick_ready(
    clock gaia.backlog_clock, types text[], workers bigint[], epochs integer[], requests text[], wanted integer[], lacks text[],
    alone boolean, chooser_settings jsonb default null, out keys text[], out opens_at timestamptz)
language plpgsql as $$
declare
    the_subsystem constant text := clock.subsystem;
    has_limits constant boolean := gaia.has_limits(the_subsystem);
    is_fair boolean;
    the_chooser text;
    stop_at timestamptz;
    slots record;
    room integer;
    open record;
    chosen record;
    taken integer := 0;
begin
    keys := '{}';
    select mode = 'fair', chooser into is_fair, the_chooser from gaia.subsystem where name = the_subsystem;
    -- Repeat each request once for each job that it wants, so that the arrays have one element for each free slot.
    select array_agg(worker) as workers, array_agg(epoch) as epochs, array_agg(request) as requests, count(*) as count into slots
    from unnest(workers, epochs, requests, wanted) as asking (worker, epoch, request, jobs), generate_series(1, jobs)
    where gaia.epoch_lives(worker, epoch)
      and the_subsystem <> all (array(select subsystem from gaia.backlog where worker = asking.worker and request = asking.request));
    room := slots.count;
    if has_limits then
        select least(allowed.room, slots.count), allowed.opens_at into room, opens_at
        from gaia.limit_room(the_subsystem, null, null) allowed;
    end if;

    -- Each round picks jobs of one priority, or finds that some lanes are empty or limited. We stop after 50, as others wait for our lock.
    -- A chooser needs one round for each job, so it gets a time limit instead.
    stop_at := clock_timestamp() + interval '1 second';
    for round in 1..case when the_chooser is null then 50 else room end loop
        exit when taken = room;
        select array_agg(type) filter (where allowed.room is distinct from 0) as types, min(allowed.opens_at) as opens_at,
            array_agg(coalesce(allowed.room, slots.count)::integer) filter (where allowed.room is distinct from 0) as rooms
        into open
        from gaia.open_types(the_subsystem) as type
        left join lateral (select * from gaia.limit_room(the_subsystem, type, null) where has_limits) allowed on true
        where coalesce(type = any (types), true) and not exists (select from gaia.pause where scope in ('*', the_subsystem, type))
          -- A round picks only from the highest priority. So if a type's next job must run alone, the round picks no other kind.
          and (alone is not true or the_chooser is not null or gaia.is_next_alone(the_subsystem, type, lacks));
        opens_at := open.opens_at;
        exit when open.types is null;
        if the_chooser is not null then
            exit when clock_timestamp() > stop_at;
            chosen := gaia.ask_chooser(clock, the_chooser, workers[1], has_limits, chooser_settings);
        elsif is_fair or has_limits then
            chosen := gaia.choose_jobs(clock, open.types, lacks, open.rooms, room - taken, alone is false, has_limits);
        else
            chosen := gaia.choose_oldest_jobs(clock, open.types, lacks, room - taken, alone is false);
        end if;
        exit when chosen.lowest_pass is null;
        -- New subjects start with `clock.pass` as their used slot time. We keep it 0.1 s below the lowest subject's `pass`, because
        -- gaia.charge can still lower that `pass`. We also raise `clock.pass` a little for each job. Otherwise a stream of new subjects
        -- would always have the lowest value, and the old subjects would wait for ever.
        clock.pass := greatest(clock.pass + cardinality(chosen.keys) * 0.0001, chosen.lowest_pass - 0.1);
        perform gaia.take(clock, chosen.keys, slots.workers[taken + 1:], slots.epochs[taken + 1:], slots.requests[taken + 1:]);
        if has_limits then
            perform gaia.spend_limits(the_subsystem, chosen.keys);
        end if;
        keys := keys || chosen.keys;
        taken := cardinality(keys);
        opens_at := now();
    end loop;
    if taken > 0 then
        if clock.picks >= clock.skip_at then
            clock := gaia.skip_old_versions(clock);
        end if;
        -- `between` with a descending order finds the row's newest version without reading all its old versions in the index.
        update gaia.backlog_clock
        set pass = clock.pass, picked_at = clock_timestamp(), generation = clock.generation, oldest_take = clock.oldest_take,
            picks = clock.picks + 1, skip_at = clock.skip_at
        where ctid = (
            select ctid from gaia.backlog_clock where subsystem between the_subsystem and the_subsystem order by subsystem desc limit 1);
    end if;
end $$;

-- Gives workers the next jobs of a subsystem. The arrays have one element for each request, so workers that run the same types can share a
-- call. We skip a request whose epoch has ended, or that is a repeat and already has jobs. Afterwards, each worker reads its jobs from
-- gaia.backlog by worker and request. If the subsystem has a chooser, pass only one request, because it chooses for one worker.
-- - types: the job types to pick, or null for all.
-- - lacks: the roots that the workers do not have.
-- - alone: true to pick only jobs that must run alone, false to pick only other jobs, or null for both. A chooser decides that itself.
-- - wait_ms: how long to wait before the next pick, unless a notification on 'gaia_backlog' comes first. Null: just wait for one.
create or replace function gaia.pick(
    the_subsystem text, types text[], workers bigint[], epochs integer[], requests text[], wanted integer[],
    lacks text[] default '{}', alone boolean default null, out keys text[], out wait_ms bigint)
language plpgsql as $$
declare
    picked record;
begin
    keys := '{}';
    wait_ms := gaia.backlog_wait_ms(the_subsystem);
    if wait_ms = 0 then
        picked := gaia.pick_ready(gaia.wake_backlog(the_subsystem), types, workers, epochs, requests, wanted, lacks, alone);
        keys := picked.keys;
        wait_ms := least(gaia.ms_until(picked.opens_at), gaia.backlog_wait_ms(the_subsystem, false));
    end if;
end $$;
