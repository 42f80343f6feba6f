-- Which task a session gets. docs/sessions.md has the rules.

-- Sessions whose epoch has not ended.
create or replace view gaia.live_session as
select w.id, w.epoch, w.slots, w.status, s.capabilities
from gaia.live_pull_worker w
cross join lateral (select capabilities from gaia.session where worker = w.id offset 0) s
where 'session' = any (w.subsystems);

-- Sessions that can take another task now.
create or replace view gaia.free_session as
select w.id, w.epoch, w.capabilities, c.jobs
from gaia.live_session w
cross join lateral (select count(*) as jobs, max(priority) as priority from gaia.backlog where worker = w.id and epoch = w.epoch) c
where w.status = 'ready' and c.jobs < w.slots and c.priority is distinct from 2000;

-- The preferences that apply at this time of day.
create or replace view gaia.current_preference as
select p.worker, p.lesson, p.starts is null as is_own
from gaia.preference p
cross join lateral (select (now() at time zone p.zone)::time as local) l
where case when p.starts is null then true
    when p.starts < p.ends then l.local >= p.starts and l.local < p.ends
    else l.local >= p.starts or l.local < p.ends end;

-- The oldest task of each bucket. It takes one index lookup per bucket, however many tasks there are (a loose index scan). The plan
-- is made while the table is small, so it must not choose to read all tasks and sort them.
create or replace function gaia.task_heads() returns setof gaia.ready_task
language plpgsql stable rows 20 set enable_sort = off as $$
begin
    return query
    with recursive head as (
        (select * from gaia.ready_task order by bucket, since, turn limit 1)
        union all
        select t.*
        from head h
        cross join lateral (select * from gaia.ready_task where bucket > h.bucket order by bucket, since, turn limit 1) t
    )
    select * from head;
end $$;

-- Buckets that no live session can take, and why.
create or replace view gaia.stuck_bucket as
select h.bucket, h.since,
    case when h.capabilities = '{}' then 'no session is available'
        else format('no session has the capabilities %s', array_to_string(h.capabilities, ', ')) end as reason
from gaia.task_heads() h
where not exists (select from gaia.live_session w where w.status <> 'draining' and w.capabilities @> h.capabilities);

-- A running task that overlaps with this one. '0' is the character after the slash.
create or replace function gaia.path_user(t gaia.ready_task) returns text
language plpgsql stable as $$
begin
    return coalesce(
        (select u.key from unnest(t.prefixes) p, lateral (select key from gaia.used_path where path = p limit 1) u limit 1),
        (select u.key
            from unnest(t.paths) p, lateral (select key from gaia.used_path where path > p and path < left(p, -1) || '0' limit 1) u
            limit 1));
end $$;

-- The oldest task of a bucket whose paths are free and whose subject is not at a limit. All null if there is none.
create or replace function gaia.first_open_task(head gaia.ready_task, has_limits boolean) returns gaia.ready_task
language plpgsql set enable_sort = off as $$
declare
    task gaia.ready_task := head;
    closed text[] := '{}';
    used_paths jsonb;
    used_prefixes jsonb;
    is_free boolean := head.paths = '{}' or gaia.path_user(head) is null;
begin
    while task.key is not null loop
        if is_free then
            exit when not has_limits or (gaia.limit_room('session', null, task.subject)).room > 0;
            closed := closed || task.subject;
        end if;
        -- Thousands of tasks can wait for the same paths. Searching the keys of two objects is much faster than index lookups for each.
        if used_paths is null then
            used_paths := coalesce((select jsonb_object_agg(path, 0) from gaia.used_path), '{}');
            used_prefixes := coalesce(
                (select jsonb_object_agg(p, 0) from unnest(gaia.path_prefixes(array(select jsonb_object_keys(used_paths)))) p), '{}');
        end if;
        select * into task from gaia.ready_task t
        where t.bucket = head.bucket and (t.since, t.turn) > (task.since, task.turn)
          and t.subject <> all (closed) and not (used_paths ?| t.prefixes or used_prefixes ?| t.paths)
        order by t.since, t.turn
        limit 1;
        is_free := true;
    end loop;
    return task;
end $$;

-- Whether a wait that began at this time still lasts. A time in the future means that the clock was set back. No task waits for that.
create or replace function gaia.is_recent(moment timestamptz, wait interval) returns boolean
language sql stable as $$
    select moment > now() - wait and moment <= now() + interval '1 second'
$$;

-- Whether a session can run a task. After it has given the task back, it must leave it to others for a while.
create or replace function gaia.can_run(w gaia.free_session, t gaia.ready_task, affinity_wait interval) returns boolean
language sql stable as $$
    select w.capabilities @> t.capabilities and (w.jobs = 0 or t.priority < 2000)
        and (w.id is distinct from t.last_worker or not gaia.is_recent(t.ready_at, affinity_wait))
$$;

-- Whether a ready session prefers a task.
create or replace function gaia.is_preferred(t gaia.ready_task, affinity_wait interval) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.current_preference p
        cross join lateral (select * from gaia.live_session where id = p.worker offset 0) w
        where p.lesson = t.lesson and w.status = 'ready' and w.capabilities @> t.capabilities
          and (p.worker is distinct from t.last_worker or not gaia.is_recent(t.ready_at, affinity_wait)));
end $$;

-- How many tasks the pauses, and the limits of the subsystem and its type, let start now.
create or replace function gaia.task_room(has_limits boolean) returns integer
language plpgsql as $$
begin
    if exists (select from gaia.pause where scope in ('*', 'session', 'session.task.v1')) then
        return 0;
    elsif not has_limits then
        return 1000000;
    end if;
    return least((gaia.limit_room('session', null, null)).room, (gaia.limit_room('session', 'session.task.v1', null)).room);
end $$;

-- The key of the next task for a session. The order is: priority, the session's own lesson, the lessons of its hours, age. A task that
-- no session prefers ranks like the own lesson after `affinity_wait`, so it cannot starve.
create or replace function gaia.next_task(me gaia.free_session, affinity_wait interval, has_limits boolean) returns text
language plpgsql as $$
declare
    own text;
    preferred text[];
    bucket record;
    task gaia.ready_task;
    rank integer;
    best gaia.ready_task;
    best_rank integer;
begin
    select min(p.lesson) filter (where p.is_own), array_agg(p.lesson) into own, preferred
    from gaia.current_preference p where p.worker = me.id;
    -- Buckets come in the best order that they can have. Paths and other sessions are read only for those that can still win.
    for bucket in
        select h as head, h.priority, h.since, h.turn,
            case when h.lesson = own then 0 when h.lesson = any (preferred) then 1
                when h.since <= now() - affinity_wait then 0 else 2 end as best_rank
        from gaia.task_heads() h
        where me.capabilities @> h.capabilities
        order by h.priority desc, 5, h.since, h.turn
    loop
        exit when (-best.priority, best_rank, best.since, best.turn) < (-bucket.priority, bucket.best_rank, bucket.since, bucket.turn);
        task := gaia.first_open_task(bucket.head, has_limits);
        continue when task.key is null or not gaia.can_run(me, task, affinity_wait);
        rank := case when task.lesson = own then 0 when task.lesson = any (preferred) then 1
            when gaia.is_preferred(task, affinity_wait) then case when not gaia.is_recent(task.since, affinity_wait) then 2 end
            when task.since <= now() - affinity_wait then 0 else 2 end;
        if rank is not null and (best.key is null
            or (-task.priority, rank, task.since, task.turn) < (-best.priority, best_rank, best.since, best.turn)) then
            best := task;
            best_rank := rank;
        end if;
    end loop;
    return best.key;
end $$;

-- What gaia.pick is for other subsystems. It takes one task at a time, because each one changes which paths are free.
create or replace function gaia.pick_tasks(
    the_worker bigint, the_epoch integer, the_request text, wanted integer, affinity_wait interval) returns text[]
language plpgsql as $$
declare
    keys text[] := '{}';
    stop_at timestamptz;
    has_limits boolean;
    me gaia.free_session;
    chosen text;
    stored record;
begin
    if not exists (select from gaia.ready_task order by bucket limit 1) and gaia.backlog_wait_ms('session') is distinct from 0 then
        return keys;
    end if;
    -- Other workers must not take the lock.
    if not exists (select from gaia.worker where id = the_worker and 'session' = any (subsystems)) then
        return keys;
    end if;
    perform gaia.wake_backlog('session');
    if exists (select from gaia.backlog where worker = the_worker and request = the_request and subsystem || '' = 'session') then
        return keys;
    end if;
    has_limits := gaia.has_limits('session');
    -- A round can also drop a task. The bounds keep others from waiting for the lock if thousands were cancelled.
    stop_at := clock_timestamp() + interval '1 second';
    for round in 1..wanted + 100 loop
        exit when wanted = 0 or clock_timestamp() > stop_at or gaia.task_room(has_limits) = 0;
        select * into me from gaia.free_session w where w.id = the_worker and w.epoch = the_epoch;
        exit when not found;
        chosen := gaia.next_task(me, affinity_wait, has_limits);
        exit when chosen is null;
        select finished_at is null as is_open, deadline_at <= now() as is_late into stored
        from gaia.job where subsystem = 'session' and key = chosen;
        if stored.is_open is not true then
            perform gaia.settle('session', array[chosen], array[null::timestamptz], true);
            continue;
        end if;
        perform gaia.take('session', array[chosen], array[the_worker], array[the_epoch], array[the_request]);
        if stored.is_late then
            -- The claim ends it, unless another transaction has locked the job.
            perform gaia.claim_taken('session', array[chosen]);
            perform gaia.settle('session', array[chosen], array[taken_at], false, '1 second')
            from gaia.backlog where key = chosen and subsystem = 'session';
            continue;
        end if;
        keys := keys || chosen;
        wanted := wanted - 1;
        if has_limits then
            perform gaia.spend_limits('session', array[chosen]);
        end if;
    end loop;
    return keys;
end $$;

-- The waiting sessions that should try to claim: about one for each open task, and those that prefer it first.
create or replace function gaia.match_sessions(waiting bigint[], affinity_wait interval, most integer) returns bigint[]
language plpgsql as $$
declare
    has_limits constant boolean := gaia.has_limits('session');
    chosen bigint[] := '{}';
    task gaia.ready_task;
    goal integer;
begin
    if gaia.backlog_wait_ms('session') = 0 then
        perform gaia.wake_backlog('session');
    end if;
    most := least(most, cardinality(waiting), gaia.task_room(has_limits));
    for task in select * from gaia.task_heads() order by priority desc, since, turn loop
        exit when cardinality(chosen) >= most;
        task := gaia.first_open_task(task, has_limits);
        continue when task.key is null;
        select cardinality(chosen) + count(*) into goal
        from (
            select t from gaia.ready_task t
            where bucket = task.bucket and (since, turn) >= (task.since, task.turn)
            order by since, turn
            limit most - cardinality(chosen)
        ) next
        where (t).key = task.key or (t).paths = '{}' or gaia.path_user(t) is null;
        -- PostgreSQL computes only as many candidates as are read.
        chosen := chosen || array(
            select p.worker
            from (
                select worker from gaia.current_preference
                where lesson = task.lesson and worker + 0 = any (waiting) and worker <> all (chosen)
                order by is_own desc offset 0
            ) p
            cross join lateral (select w from gaia.free_session w where w.id = p.worker offset 0) f
            where gaia.can_run(f.w, task, affinity_wait)
            limit greatest(0, goal - cardinality(chosen)));
        continue when cardinality(chosen) >= goal or gaia.is_recent(task.since, affinity_wait) and gaia.is_preferred(task, affinity_wait);
        chosen := chosen || array(
            select n.id
            from unnest(waiting) as n (id)
            cross join lateral (select w from gaia.free_session w where w.id = n.id offset 0) f
            where n.id <> all (chosen) and gaia.can_run(f.w, task, affinity_wait)
            limit goal - cardinality(chosen));
    end loop;
    return chosen;
end $$;

revoke execute on function gaia.first_open_task, gaia.task_room, gaia.next_task, gaia.pick_tasks, gaia.match_sessions from public;
