-- Lessons and their tasks.

-- name: lessonPut
-- Creates, opens or closes a lesson. Null keeps a value.
-- $1 name, $2 title, $3 closed
insert into gaia.lesson as l (name, title, closed) values ($1, coalesce($2::text, ''), coalesce($3::bool, false))
on conflict (name) do update set title = coalesce($2::text, l.title), closed = coalesce($3::bool, l.closed)
returning closed;

-- name: lessonList
-- Lessons with the number of their tasks in each stage.
-- $1 only this name
with counts as (
    select lesson as name, count(*) filter (where stage = 'done') as done, count(*) filter (where stage = 'running') as running,
        count(*) filter (where stage = 'waiting') as waiting, count(*) filter (where stage = 'stuck') as stuck,
        count(*) filter (where stage = 'failed') as failed, count(*) filter (where stage = 'cancelled') as cancelled
    from gaia.task_stage
    where lesson = coalesce($1::text, lesson)
    group by lesson
)
select n.name, coalesce(l.title, '') as title, coalesce(l.closed, false) as closed, c.done, c.running, c.waiting, c.stuck, c.failed,
    c.cancelled
from (select name from counts union select name from gaia.lesson where name = coalesce($1::text, name)) n
left join gaia.lesson l using (name)
left join counts c using (name)
order by n.name;

-- name: lessonTasks
-- The tasks of a lesson that are not done or cancelled. Those that need a person come first.
-- $1 name, $2 at most, $3 only those that can be cancelled
select key, title, stage, detail
from gaia.task_stage
where lesson = $1 and stage not in ('done', 'cancelled') and not ($3 and (has_ended or is_cancelling))
order by array_position('{stuck,failed,running,waiting}', stage), priority desc, key
limit $2;
