-- $1 id, $2 outcome
update gaia.operator_action set outcome = $2 where id = $1
