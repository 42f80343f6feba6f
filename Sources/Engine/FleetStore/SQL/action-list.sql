-- What operators did, the latest first.
-- $1 the highest id, $2 target or null, $3 at most
select id, at, actor, verb, target, outcome
from gaia.operator_action
where id <= $1 and ($2::text is null or target = $2)
order by id desc
limit $3
