-- The memories of a user that have a vector. $1 owner, $2 model
select array(select memory from gaia.memory_vector where owner = $1 and model = $2)
