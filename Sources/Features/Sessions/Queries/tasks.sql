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
    (select s.reason from gaia.stuck_bucket s where s.bucket = t.bucket) as stuck,
    case when gaia.is_recent(t.since, a.wait) and gaia.is_preferred(t, a.wait) then t.lesson end as reserved_for,
    (select count(*) from gaia.free_session w where gaia.can_run(w, t, '0')) as free
from gaia.ready_task t, gaia.path_user(t) as u (key), (select $2::int8 * interval '1 millisecond') as a (wait)
where t.key = $1;
