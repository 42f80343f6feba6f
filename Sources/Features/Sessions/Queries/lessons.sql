-- Lessons and their tasks.

-- name: lessonPut
-- Creates, opens or closes a lesson. Null keeps a value. The lock waits for tasks that are being admitted while the lesson is still open.
-- $1 name, $2 title, $3 closed
insert into gaia.lesson (name, title, closed)
select $1::text, coalesce($2::text, ''), coalesce($3::bool, false) from gaia.lock_backlog('session')
on conflict (name) do update set title = coalesce($2::text, lesson.title), closed = coalesce($3::bool, lesson.closed)
returning closed;

-- name: lessonNames
-- The lessons that were created or have tasks, with one index lookup for each.
-- $1 the name before the first, $2 at most
with recursive used (name) as (
    select min(lesson) from gaia.task where lesson > $1::text
    union all
    select (select min(lesson) from gaia.task where lesson > used.name) from used where name is not null
)
(select name from used where name is not null limit $2::int8)
union
(select name from gaia.lesson where name > $1 order by name limit $2)
order by name
limit $2;

-- name: lessonList
-- Lessons with the number of their tasks in each stage.
-- $1 names, $2 how many tasks to count for each
select given.name, coalesce(title, '') as title, coalesce(closed, false) as closed, counts.*
from unnest($1::text[]) given (name)
left join gaia.lesson using (name)
cross join lateral (
    select count(*) as tasks, count(*) filter (where stage = 'done') as done, count(*) filter (where stage = 'running') as running,
        count(*) filter (where stage = 'waiting') as waiting, count(*) filter (where stage = 'stuck') as stuck,
        count(*) filter (where stage = 'discarded') as discarded, count(*) filter (where stage = 'cancelled') as cancelled
    from (select stage from gaia.task_stage where task_stage.lesson = given.name limit $2::int8) task
) counts
where lesson.name is not null or tasks > 0
order by given.name;

-- name: lessonTasks
-- The tasks of a lesson that are not done or cancelled. Those that need a person come first.
-- $1 name, $2 at most, $3 only those that can be cancelled, $4 among how many tasks to look
select key, title, stage, detail
from (select * from gaia.task_stage where lesson = $1 limit $4::int8) task
where stage not in ('done', 'cancelled') and not ($3 and (has_ended or is_cancelling))
order by array_position('{stuck,discarded,running,waiting}', stage), priority desc, key
limit $2;
