-- Access tokens, and the record of what operators did.

-- name: tokenAdd
-- No row: the name is taken.
-- $1 name, $2 hash, $3 subsystems, $4 worker name, $5 role, $6 services
insert into gaia.access_token (name, hash, subsystems, worker_name, role, services) values ($1, $2, $3, $4, $5, $6)
on conflict (name) do nothing
returning id;

-- name: tokenFind
-- A token of a program. $1 hash
select id, name, subsystems, worker_name, created_at, role, services from gaia.access_token where hash = $1 and role is null;

-- name: tokenList
-- All access tokens, without their hashes.
select id, name, subsystems, worker_name, created_at, role, services from gaia.access_token order by name;

-- name: tokenRemove
-- Its workers can no longer renew their leases, so their jobs go to others.
-- $1 name
delete from gaia.access_token where name = $1;

-- name: tokenPerson
-- The token of a person. $1 id or null, $2 hash or null
select id, name, role, hash from gaia.access_token where (id = $1::int8 or hash = $2::text) and role is not null;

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
