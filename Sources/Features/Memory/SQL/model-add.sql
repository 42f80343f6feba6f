-- $1 name, $2 dimensions
select gaia.memory_add_model($1, $2)
