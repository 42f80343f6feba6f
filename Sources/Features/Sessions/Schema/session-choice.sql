-- Which task a session gets. docs/how-to/sessions.md has the rules.
--
-- Ready tasks are grouped into buckets: see gaia.ready_task. A claim finds the oldest task of each bucket whose paths are free, and then
-- compares only those tasks.

-- Sessions whose epoch has not ended.
create or replace view gaia.live_session as
select id, status, capabilities
from gaia.live_pull_worker live, lateral (select capabilities from gaia.session where worker = live.id offset 0) session
where 'session' = any (subsystems);

-- Sessions that can take another task now.
create or replace view gaia.free_session as
select id, jobs, (select capabilities from gaia.session where worker = free.id)
from gaia.free_pull_worker free where 'session' = any (subsystems);

-- The preferences that apply at this time of day. They include those of sessions that have just gone.
create or replace view gaia.current_preference as
select worker, lesson, starts is null as is_own
from gaia.preference, lateral (select (now() at time zone zone)::time as local) clock
where case when starts is null then true
    when starts < ends then local >= starts and local < ends
    else local >= starts or local < ends end;

-- The sessions that have the rarest of these capabilities, because no other session can have them all. They may have gone, or lack one of
-- the others. For example, if 500 sessions have 'docker' and two have 'gpu', it returns those two for both names. It counts at most 20
-- sessions for each name, and returns none for an empty list.
create or replace function gaia.sessions_with(needed text[]) returns table (worker bigint)
language sql stable as $$
    select worker from gaia.capability
    where name = (
        select wanted from unnest(needed) wanted
        order by (select count(*) from (select from gaia.capability where name = wanted limit 20) counted) limit 1)
    offset 0
$$;

-- The sessions that prefer the lesson of a task now, first those whose own lesson it is. If fewer than 20 sessions can have the task's
-- capabilities, it looks only at those. Nothing is sorted, so a caller that needs a few sessions reads only a few.
create or replace function gaia.preferring_sessions(task gaia.ready_task) returns table (worker bigint)
language sql stable as $$
    select preferring.worker
    from (
        select able, task.capabilities <> '{}' and cardinality(able) < 20 as are_few
        from (select array(select worker from gaia.sessions_with(task.capabilities) limit 20) as able offset 0) found
    ) sessions, lateral (
        select worker from unnest('{true, false}'::boolean[]) own_first, lateral (
            select worker from gaia.current_preference where not are_few and lesson = task.lesson and is_own = own_first
            union all
            select worker from unnest(able) one, lateral (select * from gaia.current_preference where worker = one offset 0) its
            where are_few and lesson = task.lesson and is_own = own_first
            offset 0
        ) of_this_kind
        offset 0
    ) preferring
$$;

-- The oldest task of each bucket. It takes one index lookup per bucket, however many tasks there are (a loose index scan). The plan
-- is made while the table is small, so it must not choose to read all tasks and sort them.
create or replace function gaia.task_heads() returns setof gaia.ready_task
language plpgsql stable rows 20 set enable_sort = off as $$
begin
    return query
    with recursive head as (
        (select * from gaia.ready_task order by bucket, since, turn limit 1)
        union all
        select next.*
        from head, lateral (select * from gaia.ready_task where bucket > head.bucket order by bucket, since, turn limit 1) next
    )
    select * from head;
end $$;

-- Buckets that no live session can take, and why.
create or replace view gaia.stuck_bucket as
select bucket, since,
    case when capabilities = '{}' then 'no session is available'
        else format('no session has the capabilities %s', array_to_string(capabilities, ', ')) end as reason
from gaia.task_heads() head
where case when capabilities = '{}' then not exists (select from gaia.live_session where status <> 'draining')
    else not exists (
        select from gaia.sessions_with(head.capabilities) able
        where (select status <> 'draining' and capabilities @> head.capabilities from gaia.live_session where id = able.worker)) end;

-- The key of a running task that overlaps with this one: it uses one of these paths, a directory above it, or something under it. The
-- paths under 'a/' sort between 'a/' and 'a0'.
create or replace function gaia.path_user(task gaia.ready_task) returns text
language plpgsql stable as $$
begin
    return coalesce(
        (select key from unnest(task.prefixes) prefix, lateral (select key from gaia.used_path where path = prefix limit 1) above limit 1),
        (select key from unnest(task.paths) own,
            lateral (select key from gaia.used_path where path > own and path < left(own, -1) || '0' limit 1) under limit 1));
end $$;

-- The ten most important tasks that have paths and that a ready session can take. Each reserves its paths against lower priorities.
-- The first also reserves them against its own priority, so it is returned with the next higher priority.
create or replace function gaia.reserving_tasks(heads gaia.ready_task[], has_limits boolean) returns gaia.ready_task[]
language plpgsql as $$
declare
    tasks gaia.ready_task[] := '{}';
    -- If all tasks have the same priority, only the first one matters. Null if no task has paths.
    tasks_max integer := (
        select case when min(priority) = max(priority) then 1 when count(*) > 0 then 10 end from unnest(heads) where paths <> '{}');
    -- The subjects that are at a limit: those of earlier rounds, and those of this round.
    closed text[] := '{}';
    limited text[];
begin
    -- A single task has nobody to reserve its paths against.
    if cardinality(heads) = 1 and not exists (select from gaia.ready_task where bucket = heads[1].bucket order by since, turn offset 1) then
        return tasks;
    end if;
    -- If a round finds tasks whose subjects are at a limit, the next round looks past those subjects.
    for round in 1..10 loop
        exit when tasks_max is null;
        -- Both lists are sorted before they are filtered. So PostgreSQL looks up sessions and jobs only until it has enough rows.
        tasks := array(
            select task
            from (
                select task
                from (
                    select bucket from (select * from unnest(heads) where paths <> '{}' order by priority desc, since, turn) head
                    where capabilities = '{}'
                       or exists (
                           select from gaia.sessions_with(head.capabilities) able
                           where (select status = 'ready' and capabilities @> head.capabilities
                                 from gaia.live_session where id = able.worker)
                             -- A person can take hours to answer.
                             and able.worker not in (select worker from gaia.open_question where worker is not null))
                    limit case when closed = '{}' then tasks_max end
                ) takeable, lateral (
                    select task, priority, since, turn from gaia.ready_task task
                    where bucket = takeable.bucket and subject <> all (closed) order by since, turn limit tasks_max
                ) oldest
                order by priority desc, since, turn
            ) ranked
            where (select finished_at is null and coalesce(deadline_at > now(), true)
                from gaia.job_by_key('session', (task).key) job, gaia.job_deadline_of(job.subsystem, job.key))
            limit tasks_max);
        limited := '{}';
        if has_limits then
            limited := array(
                select subject from (select distinct subject from unnest(tasks)) subjects
                where (gaia.limit_room('session', null, subject)).room <= 0);
            tasks := array(select task from unnest(tasks) task where subject <> all (limited));
        end if;
        exit when limited = '{}' and (tasks <> '{}' or tasks_max = 10);
        closed := closed || limited;
        tasks_max := 10;
    end loop;
    if tasks <> '{}' then
        tasks[1].priority := tasks[1].priority + 1;
    end if;
    return tasks;
end $$;

-- The tasks that have reserved a path of this one.
create or replace function gaia.path_reservers(task gaia.ready_task, reserving gaia.ready_task[]) returns setof gaia.ready_task
language sql immutable as $$
    select * from unnest(reserving) other
    where other.priority > task.priority and other.key <> task.key and (other.paths && task.prefixes or other.prefixes && task.paths)
$$;

-- For each bucket: the task with which a search begins, and the paths for which all earlier tasks wait. That is the oldest task, unless a
-- row of gaia.task_cursor is valid. A bucket has no row if all its tasks wait for paths.
create or replace function gaia.search_starts(heads gaia.ready_task[], reserving gaia.ready_task[])
returns table (task gaia.ready_task, skipped text[])
language plpgsql stable rows 20 set enable_sort = off as $$
declare
    -- The bucket of the most important task, if that task can start. Its cursors are ignored, because they can point past that task.
    open_bucket uuid;
    -- Each reserved path, with the highest priority that reserves it.
    reserved jsonb;
begin
    if not exists (select from gaia.task_cursor order by bucket limit 1) then
        return query select head, '{}'::text[] from unnest(heads) head;
        return;
    end if;
    open_bucket := case when gaia.path_user(reserving[1]) is null then reserving[1].bucket end;
    reserved := (select jsonb_object_agg(path, priority order by priority) from unnest(reserving), unnest(paths) path);
    return query
    select start.first_task, coalesce(cursor.paths, '{}')
    from unnest(heads) head
    left join lateral (
        select * from gaia.task_cursor
        -- A cursor is valid if none of its paths is free.
        where bucket = head.bucket and head.bucket is distinct from open_bucket and not exists (
            select from unnest(task_cursor.paths) awaited
            where case when (reserved -> awaited)::integer > head.priority then false
                else not exists (select from gaia.used_path where path = awaited offset 0) end)
        order by since desc, turn desc
        limit 1
    ) cursor on true
    cross join lateral (
        select head as first_task where cursor.since is null
        union all
        (select later from gaia.ready_task later
        where cursor.since < 'infinity' and bucket = head.bucket and (since, turn) >= (cursor.since, cursor.turn)
        order by since, turn limit 1)
    ) start;
end $$;

-- Searches a bucket for the oldest task whose paths are free and whose subject is not at a limit. `task` and `skipped` are a row of
-- gaia.search_starts. Returns nulls if there is no such task. If the caller has locked the backlog, a long search leaves a cursor.
create or replace function gaia.first_open_task(
    task gaia.ready_task, skipped text[], reserving gaia.ready_task[], has_limits boolean, has_lock boolean) returns gaia.ready_task
language plpgsql set enable_sort = off as $$
declare
    -- A cursor with few paths stays valid for long. So the first rounds skip the paths of one task each, and later ones all used paths.
    narrow_rounds integer := 8;
    -- The subjects that are at a limit.
    closed text[] := '{}';
    -- The last task that could not start, and the paths for which it waits.
    held gaia.ready_task;
    blocking text[];
    skipped_paths jsonb;
    skipped_prefixes jsonb;
begin
    while task.key is not null loop
        blocking := case when task.paths <> '{}' then coalesce(
            (select paths from gaia.path_reservers(task, reserving) limit 1),
            (select array_agg(path collate "default") from gaia.used_path where key = (select gaia.path_user(task)))) end;
        if blocking is null then
            exit when not has_limits or (gaia.limit_room('session', null, task.subject)).room > 0;
            closed := closed || task.subject;
        else
            narrow_rounds := narrow_rounds - 1;
            skipped := skipped || case narrow_rounds when -1 then blocking || array(select path from gaia.used_path) else blocking end;
        end if;
        -- Thousands of tasks can wait for the same paths. Searching the keys of two objects is much faster than index lookups for each.
        if blocking is not null or skipped_paths is null then
            skipped_paths := jsonb_object(skipped, skipped);
            skipped_prefixes := (select jsonb_object(list, list) from gaia.path_prefixes(skipped) list);
        end if;
        held := task;
        select * into task from gaia.ready_task
        where bucket = held.bucket and (since, turn) > (held.since, held.turn)
          and subject <> all (closed) and (not (skipped_paths ?| prefixes or skipped_prefixes ?| paths) or key = reserving[1].key)
        order by since, turn
        limit 1;
        continue when not has_lock or narrow_rounds < 0 or closed <> '{}';
        -- If this round has passed more than 20 tasks, store a cursor for the next claim.
        if (select task.key is null or (since, turn) < (task.since, task.turn) from gaia.ready_task
            where bucket = held.bucket and (since, turn) > (held.since, held.turn) order by since, turn offset 20 limit 1) then
            -- A cursor with only some of these paths stays, because it can be valid for longer.
            delete from gaia.task_cursor where bucket = held.bucket and (paths @> skipped or not paths <@ skipped);
            insert into gaia.task_cursor values (held.bucket, coalesce(task.since, 'infinity'), coalesce(task.turn, 0), skipped);
        end if;
    end loop;
    return task;
end $$;

-- Whether a wait that began at this time still lasts. A time in the future means that the clock was set back, and then the wait is over.
create or replace function gaia.is_recent(moment timestamptz, wait interval) returns boolean
language sql stable as $$ select moment > now() - wait and moment <= now() + interval '1 second' $$;

-- Whether a session can run a task. A session that has given a task back must leave it to others for a while.
create or replace function gaia.can_run(session gaia.free_session, task gaia.ready_task, affinity_wait interval) returns boolean
language sql stable as $$
    select session.capabilities @> task.capabilities and (session.jobs = 0 or not task.must_run_alone)
        and (session.id is distinct from task.last_worker or not gaia.is_recent(task.ready_at, affinity_wait))
$$;

-- Whether a ready session prefers a task.
create or replace function gaia.is_preferred(task gaia.ready_task, affinity_wait interval) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.preferring_sessions(task) preferring
        where (worker is distinct from task.last_worker or not gaia.is_recent(task.ready_at, affinity_wait))
          and (select status = 'ready' and capabilities @> task.capabilities from gaia.live_session where id = preferring.worker));
end $$;

-- The chooser of the subsystem: returns the key of the next task for a session. gaia.pick takes that task before it asks again, because
-- each task changes which paths are free.
--
-- The order is: priority, rank, age. The rank is 0 for the session's own lesson, 1 for the lessons of its hours, and 2 for others. A task
-- that no session prefers gets the rank 0 after `affinity_wait`, so it cannot starve.
create or replace function gaia.choose_task(the_worker bigint, has_limits boolean, settings jsonb) returns text
language plpgsql as $$
declare
    affinity_wait constant interval := gaia.from_ms((settings ->> 'affinity_wait_ms')::float8);
    caller constant gaia.free_session := (select session from gaia.free_session session where id = the_worker);
    heads constant gaia.ready_task[] := array(select head from gaia.task_heads() head);
    reserving constant gaia.ready_task[] := gaia.reserving_tasks(heads, has_limits);
    own text;
    preferred text[];
    start record;
    task gaia.ready_task;
    rank integer;
    best gaia.ready_task;
    best_rank integer;
begin
    -- gaia.pick calls us if any type can start. That can be the type of an invalid job that has not left the backlog yet.
    if gaia.start_room('session', 'session.task.v1', null, has_limits) = 0 then
        return null;
    end if;
    select min(lesson) filter (where is_own), array_agg(lesson) into own, preferred from gaia.current_preference where worker = caller.id;
    -- Buckets are sorted by the best rank that their tasks can have. So the loop can stop at the first bucket that can no longer win.
    for start in
        select search.task as head, skipped, priority, since, turn,
            case when lesson = own then 0 when lesson = any (preferred) then 1
                when since <= now() - affinity_wait then 0 else 2 end as rank_min
        from gaia.search_starts(heads, reserving) search, lateral (select (search.task).*) columns
        where caller.capabilities @> capabilities
        order by priority desc, rank_min, since, turn
    loop
        exit when (-best.priority, best_rank, best.since, best.turn) < (-start.priority, start.rank_min, start.since, start.turn);
        task := gaia.first_open_task(start.head, start.skipped, reserving, has_limits, true);
        continue when task.key is null or not gaia.can_run(caller, task, affinity_wait);
        -- The rank is null while the task is reserved for the sessions that prefer it.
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

-- The waiting sessions that should try to claim: about one for each task that can start. Sessions that prefer a task come first.
create or replace function gaia.match_sessions(waiting bigint[], affinity_wait interval, most integer) returns bigint[]
language plpgsql as $$
declare
    has_limits boolean;
    chosen bigint[] := '{}';
    task gaia.ready_task;
    -- How many sessions should be chosen after this bucket.
    goal integer;
    heads gaia.ready_task[];
    reserving gaia.ready_task[];
    start record;
begin
    if gaia.backlog_wait_ms('session', counts_ready => false) = 0 then
        perform gaia.wake_backlog('session');
    end if;
    if not exists (select from gaia.ready_task order by bucket limit 1) then
        return chosen;
    end if;
    has_limits := gaia.has_limits('session');
    most := least(most, cardinality(waiting),
        gaia.start_room('session', null, null, has_limits), gaia.start_room('session', 'session.task.v1', null, has_limits));
    heads := array(select head from gaia.task_heads() head);
    reserving := gaia.reserving_tasks(heads, has_limits);
    for start in
        select * from gaia.search_starts(heads, reserving) search
        order by (search.task).priority desc, (search.task).since, (search.task).turn
    loop
        exit when cardinality(chosen) >= most;
        task := gaia.first_open_task(start.task, start.skipped, reserving, has_limits, false);
        continue when task.key is null;
        select cardinality(chosen) + count(*) into goal
        from (
            select later from gaia.ready_task later where bucket = task.bucket and (since, turn) >= (task.since, task.turn)
            order by since, turn limit most - cardinality(chosen)
        ) next
        where (later).key = task.key or (later).paths = '{}'
           or gaia.path_user(later) is null and not exists (select from gaia.path_reservers(later, reserving));
        -- Both statements look up sessions only until they have enough.
        chosen := chosen || array(
            select worker from gaia.preferring_sessions(task) preferring
            where worker = any (waiting) and worker <> all (chosen)
              and (select gaia.can_run(session, task, affinity_wait) from gaia.free_session session where id = preferring.worker)
            limit greatest(0, goal - cardinality(chosen)));
        continue when cardinality(chosen) >= goal or gaia.is_recent(task.since, affinity_wait) and gaia.is_preferred(task, affinity_wait);
        chosen := chosen || array(
            select worker
            from (
                select worker from unnest(waiting) worker where task.capabilities = '{}'
                union all
                select worker from gaia.sessions_with(task.capabilities) where worker = any (waiting)
                offset 0
            ) candidate
            where worker <> all (chosen)
              and (select gaia.can_run(session, task, affinity_wait) from gaia.free_session session where id = candidate.worker)
            limit goal - cardinality(chosen));
    end loop;
    return chosen;
end $$;
