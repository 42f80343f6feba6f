-- The record of what operators did.

-- name: actionBegin
-- $1 actor, $2 verb, $3 target
insert into gaia.operator_action (actor, verb, target) values ($1, $2, $3) returning id;

-- name: actionEnd
-- $1 id, $2 outcome
update gaia.operator_action set outcome = $2 where id = $1;

-- name: actionList
-- What operators did, the latest first.
-- $1 the highest id, $2 target or null, $3 at most
select id, at, actor, verb, target, outcome
from gaia.operator_action
where id <= $1 and ($2::text is null or target = $2)
order by id desc
limit $3;
