-- Records the requests that change something, and keeps the audit log of operators' actions.

-- name: requestFind
-- $1 principal, $2 id, $3 content
select content = sha256($3) as is_same, answer from gaia.find_request($1, gaia.request_id($2));

-- name: requestBegin
-- $1 principal, $2 id, $3 content, $4 when it was first sent in ms, $5 scope, $6 parent, $7 effect, $8 subsystem and $9 key of its job
select gaia.begin_request(
    $1, gaia.request_id($2), sha256($3), to_timestamp($4::int8 / 1000.0), sha256($5), sha256($6), sha256($7), $8, $9);

-- name: requestRelease
-- Marks a failed request as no longer in progress, so that the sender can repeat it at once. $1 principal, $2 id
update gaia.request set is_released = true where sender = gaia.request_sender($1) and id = gaia.request_id($2);

-- name: requestEnd
-- Stores a request's answer, and the outcome in its audit row. We delete the audit row if nothing changed and no operator sent the request.
-- $1 principal, $2 id, $3 answer, $4 whether it changed something or came from an operator, $5 the audit row's id or null, $6 outcome
with shown as (
    update gaia.operator_action set outcome = $6 where id = $5 and $4
), not_shown as (
    delete from gaia.operator_action where id = $5 and not $4
)
update gaia.request set answer = $3, binds_others = $4 where sender = gaia.request_sender($1) and id = gaia.request_id($2);

-- name: actionBegin
-- $1 actor, $2 verb, $3 target
insert into gaia.operator_action (actor, verb, target) values ($1, $2, $3) returning id;

-- name: actionList
-- Lists the audit log of operators' actions, newest first.
-- $1 the highest id, $2 target or null, $3 at most
select id, at, actor, verb, target, outcome
from gaia.operator_action
where id <= $1 and ($2::text is null or target = $2)
order by id desc
limit $3;
