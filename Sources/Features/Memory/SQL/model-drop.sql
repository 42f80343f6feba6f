-- Removes a model with its vectors. $1 name, $2 dimensions
delete from gaia.memory_model where name = $1 and dimensions = $2
