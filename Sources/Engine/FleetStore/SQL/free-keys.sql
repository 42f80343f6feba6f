-- $1 subsystems, $2 keys
select gaia.free_keys($1, $2) as freed
