-- $1 actor, $2 verb, $3 target
insert into gaia.operator_action (actor, verb, target) values ($1, $2, $3) returning id
