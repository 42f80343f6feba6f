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
order by n.name
