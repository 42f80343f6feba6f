-- Tasks that wait for a session.

-- name: tasksPick
-- $1 worker, $2 epoch, $3 request, $4 at most, $5 affinity wait in ms
select gaia.pick_tasks($1, $2, $3, $4, $5::int8 * interval '1 millisecond') as keys, null::int8 as wait_ms;

-- name: sessionsMatch
-- $1 the waiting sessions, $2 affinity wait in ms, $3 at most
select gaia.match_sessions($1, $2::int8 * interval '1 millisecond', $3);

-- name: tasksStuck
-- Tasks that no live session can take, by reason.
-- $1 the most to count in a bucket
select s.reason, sum(t.tasks)::int8 as tasks, (extract(epoch from now() - min(s.since)) * 1000)::int8 as oldest_ms
from gaia.stuck_bucket s
cross join lateral (select count(*) as tasks from (select from gaia.ready_task where bucket = s.bucket order by since limit $1::int8) b) t
where not exists (select from gaia.pause where scope in ('*', 'session', 'session.task.v1'))
group by s.reason
order by tasks desc, s.reason
limit 20;

-- name: taskExplain
-- What keeps a task from the sessions. No row: it is not ready.
-- $1 key, $2 affinity wait in ms
select t.priority = 2000 as alone, u.key as path_task,
    (select w.name from gaia.backlog b join gaia.worker w on w.id = b.worker where b.key = u.key and b.subsystem = 'session')
        as path_session,
    (select key from gaia.path_reservers(t, gaia.reserving_tasks(array(select h from gaia.task_heads() h), gaia.has_limits('session')))
        limit 1) as reserving_task,
    (select s.reason from gaia.stuck_bucket s where s.bucket = t.bucket) as stuck,
    case when gaia.is_recent(t.since, a.wait) and gaia.is_preferred(t, a.wait) then t.lesson end as reserved_for,
    (select count(*) from gaia.free_session w where gaia.can_run(w, t, '0')) as free
from gaia.ready_task t, gaia.path_user(t) as u (key), (select $2::int8 * interval '1 millisecond') as a (wait)
where t.key = $1;

-- name: taskCounts
-- Counts tasks by stage (`TaskCounts` in openapi.json). gaia.job has no index on its state, so this reads the smaller tables.
-- $1 the most to count in a stage
with stuck as materialized (
    select bucket from gaia.stuck_bucket
), asking as materialized (
    select id from gaia.live_session where status = 'waiting'
), missing as materialized (
    select distinct key
    from (select * from gaia.dependency where subsystem = 'session' and state = 'waiting' order by key limit 10 * $1::int8) d
    where upstream_subsystem = 'session' and not exists (select from gaia.job where subsystem = 'session' and key = d.upstream_key offset 0)
      and not exists (select from gaia.dependency where subsystem = 'session' and key = d.key and state = 'blocked' offset 0)
), staged (stage, key) as not materialized (
    select 'running', key from gaia.backlog
    where subsystem = 'session' and taken_at is not null and worker <> all (array(select id from asking))
    union all
    select 'asking', b.key from asking a, lateral (select subsystem, key from gaia.backlog where worker = a.id offset 0) b
    where b.subsystem = 'session'
    union all
    select 'ready', t.key from gaia.task_heads() h, lateral (select key from gaia.ready_task where bucket = h.bucket offset 0) t
    where h.bucket <> all (array(select bucket from stuck))
    union all
    select 'ready', key from gaia.backlog where limit_name is not null and subsystem = 'session' and state = 'limited'
    union all
    select 'stuck', t.key from stuck s, lateral (select key from gaia.ready_task where bucket = s.bucket offset 0) t
    union all
    select 'scheduled', key from gaia.backlog where subsystem = 'session' and state = 'away'
    union all
    select 'scheduled', key from gaia.scheduled_job s
    where subsystem = 'session' and due_at + '0' <= now() + interval '1 hour'
      and not exists (select from gaia.backlog where key = s.key and subsystem = 'session' offset 0)
    union all
    select 'later', key from gaia.scheduled_job s
    where subsystem = 'session' and due_at + '0' > now() + interval '1 hour'
      and (select waits_for from gaia.job where subsystem = 'session' and key = s.key) is distinct from 'jobs'
      and not exists (select from gaia.backlog where key = s.key and subsystem = 'session' offset 0)
    union all
    select 'waiting', key
    from (select distinct key from gaia.dependency where subsystem = 'session' and state = 'waiting' and not is_call order by key) d
    where not exists (select from gaia.dependency where subsystem = 'session' and key = d.key and state = 'blocked' offset 0)
      and key not in (select key from missing)
    union all
    select 'missing', key from missing
    union all
    select 'blocked', key
    from (select distinct key from gaia.dependency where subsystem = 'session' and state = 'blocked' and not is_call order by key) d
    union all
    select 'waiting', key from gaia.backlog
    where subsystem = 'session' and state in ('new', 'behind')
      and group_name <> all (array(select group_name from gaia.backlog where subsystem = 'session' and state = 'blocked'))
    union all
    select 'blocked', b.key from gaia.backlog f, lateral (
        select key from gaia.backlog where subsystem = 'session' and group_name = f.group_name and state in ('new', 'behind') offset 0) b
    where f.subsystem = 'session' and f.state = 'blocked'
    union all
    select 'discarded', key from gaia.discarded_job where subsystem = 'session'
    union all
    select 'indeterminate', key from gaia.indeterminate_job where subsystem = 'session'
)
select (jsonb_object_agg(s.stage, (
    select count(*) from (
        select from (select key from staged where stage = s.stage offset 0) t
        where (select finished_at is null or state = s.stage from gaia.job where subsystem = 'session' and key = t.key)
        limit $1::int8) t))
    || jsonb_build_object('paused', exists (select from gaia.pause where scope in ('*', 'session', 'session.task.v1'))))::text
from unnest('{running, asking, ready, scheduled, later, waiting, missing, stuck, blocked, discarded, indeterminate}'::text[]) as s (stage);

-- name: taskCursorsExpire
delete from gaia.task_cursor
where ctid = any (array(select ctid from gaia.task_cursor where not gaia.is_recent(created_at, '5 minutes') for update skip locked));
