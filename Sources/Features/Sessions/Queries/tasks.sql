-- Tasks that wait for a session.

-- name: sessionsMatch :one
select gaia.match_sessions(@waiting, gaia.from_ms(@affinity_wait_ms::int8), @limit);

-- name: tasksStuck :many
-- returns: StuckTasks
-- Tasks that no live session can take, by reason. It counts at most @count_max tasks in a bucket.
select reason, sum(counted.tasks)::int8 as count, gaia.to_ms(now() - min(since)) as oldest_ms
from gaia.stuck_bucket stuck, lateral (
    select count(*) as tasks from (select from gaia.ready_task where bucket = stuck.bucket order by since limit @count_max) oldest
) counted
where not exists (select from gaia.pause where scope in ('*', 'session', 'session.task.v1'))
group by reason
order by count desc, reason
limit 20;

-- name: taskExplain :optional
-- null: path_task, path_session, reserving_task, stuck, reserved_for
-- What keeps a task from the sessions. There is no row if the task is not ready.
select must_run_alone as alone, path_task,
    (select name from gaia.worker where id = (select worker from gaia.backlog where key = path_task and subsystem = 'session'))
        as path_session,
    (select key
        from gaia.path_reservers(task, gaia.reserving_tasks(array(select head from gaia.task_heads() head), gaia.has_limits('session')))
        limit 1) as reserving_task,
    (select reason from gaia.stuck_bucket where bucket = task.bucket) as stuck,
    case when gaia.is_recent(since, affinity_wait) and gaia.is_preferred(task, affinity_wait) then lesson end as reserved_for,
    (select count(*) from gaia.free_session session where gaia.can_run(session, task, '0')) as free
from gaia.ready_task task, gaia.path_user(task) path_task, gaia.from_ms(@affinity_wait_ms::int8) affinity_wait
where key = @key;

-- name: taskCounts :one
-- Counts tasks by stage (`TaskCounts` in openapi.json). gaia.job has no index on its state, so this reads the smaller tables.
-- It counts at most @count_max tasks in a stage.
with stuck as materialized (
    select bucket from gaia.stuck_bucket
), asking as materialized (
    select key from gaia.open_question where worker is not null
), missing as materialized (
    -- Tasks that wait for a task that does not exist.
    select distinct key
    from (
        select * from gaia.dependency where subsystem = 'session' and state = 'waiting' order by key limit 10 * @count_max::int8
    ) waiting
    where upstream_subsystem = 'session' and not exists (select from gaia.job_by_key('session', upstream_key))
      and not exists (select from gaia.dependency where subsystem = 'session' and key = waiting.key and state = 'blocked' offset 0)
), staged (stage, key) as not materialized (
    select 'running', key from gaia.backlog
    where subsystem collate "C" = 'session' and taken_at is not null and key not in (select key from asking)
    union all
    select 'asking', key from asking
    union all
    select 'ready', key from gaia.ready_task
    where bucket = any (array(select bucket from gaia.task_heads() except select bucket from stuck))
    union all
    select 'ready', key from gaia.backlog where limit_name is not null and subsystem = 'session' and state = 'limited'
    union all
    select 'stuck', key from gaia.ready_task where bucket = any (array(select bucket from stuck))
    union all
    select 'scheduled', key from gaia.backlog where subsystem = 'session' and state = 'away'
    union all
    select 'scheduled', key from gaia.scheduled_job
    where subsystem = 'session' and due_at + '0' <= now() + interval '1 hour'
      and not exists (select from gaia.backlog_by_key('session', key))
    union all
    select 'later', key from gaia.scheduled_job
    where subsystem = 'session' and due_at + '0' > now() + interval '1 hour'
      and not exists (select from gaia.backlog_by_key('session', key))
      and (select waits_for from gaia.job where subsystem = 'session' and key = scheduled_job.key) is distinct from 'jobs'
    union all
    select 'waiting', key
    from (select distinct key from gaia.dependency where subsystem = 'session' and state = 'waiting' and not is_call order by key) waiting
    where not exists (select from gaia.dependency where subsystem = 'session' and key = waiting.key and state = 'blocked' offset 0)
      and key not in (select key from missing)
    union all
    select 'missing', key from missing
    union all
    select 'blocked', key
    from (select distinct key from gaia.dependency where subsystem = 'session' and state = 'blocked' and not is_call order by key) blocked
    union all
    select 'waiting', key from gaia.backlog
    where subsystem = 'session' and state in ('new', 'behind')
      and group_name <> all (array(select group_name from gaia.backlog where subsystem = 'session' and state = 'blocked'))
    union all
    select 'blocked', behind.key from gaia.backlog failed, lateral (
        select key from gaia.backlog where subsystem = 'session' and group_name = failed.group_name and state in ('new', 'behind') offset 0
    ) behind
    where failed.subsystem = 'session' and failed.state = 'blocked'
    union all
    select 'discarded', key from gaia.discarded_job where subsystem = 'session'
    union all
    select 'indeterminate', key from gaia.indeterminate_job where subsystem = 'session'
)
select (jsonb_object_agg(wanted, (
    select count(*) from (
        select from (select key from staged where stage = wanted offset 0) task
        -- The tables above can still have a row for a task that has ended.
        where (select finished_at is null or state = wanted from gaia.job where subsystem = 'session' and key = task.key)
        limit @count_max::int8) counted))
    || jsonb_build_object('paused', exists (select from gaia.pause where scope in ('*', 'session', 'session.task.v1'))))::text
from unnest('{running, asking, ready, scheduled, later, waiting, missing, stuck, blocked, discarded, indeterminate}'::text[]) wanted;

-- name: sessionsTidy :count
-- Deletes old cursors, and the preferences and capabilities of sessions that are gone. A session that comes back stores them again.
-- It also withdraws the open questions of tasks that have succeeded, so that gaia.open_question need not skip them until retention.
with cursors as (
    delete from gaia.task_cursor
    where id = any (array(select id from gaia.task_cursor where not gaia.is_recent(created_at, '5 minutes') for update skip locked))
), questions as (
    update gaia.task_question set state = 'withdrawn'
    where number = any (array(
        select number from gaia.task_question asked
        where state = 'open' and (select state from gaia.job_by_key('session', asked.key)) = 'succeeded' for update skip locked))
), capabilities as (
    delete from gaia.capability
    where id = any (array(
        select id from gaia.capability
        where (select state from gaia.worker where id = capability.worker) = 'gone' for update skip locked))
)
delete from gaia.preference
where id = any (array(
    select id from gaia.preference where (select state from gaia.worker where id = preference.worker) = 'gone' for update skip locked));
