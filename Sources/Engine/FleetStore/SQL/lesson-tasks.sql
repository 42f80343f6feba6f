-- The tasks of a lesson that are not done or cancelled. Those that need a person come first.
-- $1 name, $2 at most, $3 only those that can be cancelled
select key, title, stage, detail
from gaia.task_stage
where lesson = $1 and stage not in ('done', 'cancelled') and not ($3 and (has_ended or is_cancelling))
order by array_position('{stuck,failed,running,waiting}', stage), priority desc, key
limit $2
