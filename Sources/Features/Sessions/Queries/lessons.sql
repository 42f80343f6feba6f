-- Lessons and their tasks.

-- name: lessonPut :one
-- null: @title, @is_closed
-- Creates, opens or closes a lesson. Null keeps a value. The lock waits for tasks that are being admitted while the lesson is still open.
insert into gaia.lesson (name, title, closed)
select @name::text, coalesce(@title::text, ''), coalesce(@is_closed::bool, false) from gaia.lock_backlog('session')
on conflict (name) do update set title = coalesce(@title::text, lesson.title), closed = coalesce(@is_closed::bool, lesson.closed)
returning closed;

-- name: lessonNames :many
-- The lessons that were created or have tasks, with one index lookup for each.
with recursive used (name) as (
    select min(lesson) from gaia.task where lesson > @after::text
    union all
    select (select min(lesson) from gaia.task where lesson > used.name) from used where name is not null
)
(select name from used where name is not null limit @limit)
union
(select name from gaia.lesson where name > @after order by name limit @limit)
order by name
limit @limit;

-- name: lessonList :many
-- returns: LessonRecord
-- Lessons with the number of their tasks in each stage. It counts at most @tasks_max tasks of each.
select given.name, coalesce(title, '') as title, coalesce(closed, false) as closed, done, running, waiting, stuck, discarded, cancelled
from unnest(@names::text[]) given (name)
left join gaia.lesson using (name)
cross join lateral (
    select count(*) as tasks, count(*) filter (where stage = 'done') as done, count(*) filter (where stage = 'running') as running,
        count(*) filter (where stage = 'waiting') as waiting, count(*) filter (where stage = 'stuck') as stuck,
        count(*) filter (where stage = 'discarded') as discarded, count(*) filter (where stage = 'cancelled') as cancelled
    from (select stage from gaia.task_stage where task_stage.lesson = given.name limit @tasks_max) task
) counts
where lesson.name is not null or tasks > 0
order by given.name;

-- name: lessonTasks :many
-- returns: TaskRecord
-- The tasks of a lesson that are not done or cancelled. Those that need a person come first. It looks at @tasks_max tasks at most.
select key, title, stage, detail
from (select * from gaia.task_stage where lesson = @name limit @tasks_max) task
where stage not in ('done', 'cancelled') and not (@only_cancellable and (has_ended or is_cancelling))
order by array_position('{stuck,discarded,running,waiting}', stage), priority desc, key
limit @limit;
