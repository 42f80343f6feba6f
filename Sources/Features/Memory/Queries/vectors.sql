-- Embedding models and the vectors of memories.

-- name: modelAdd
-- $1 name, $2 dimensions
select gaia.memory_add_model($1, $2);

-- name: modelDrop
-- Removes a model with its vectors. $1 name, $2 dimensions
delete from gaia.memory_model where name = $1 and dimensions = $2;

-- name: modelList
-- The registered models.
select id, name, dimensions, is_ready from gaia.memory_model order by id;

-- name: modelProgress
-- For each model, how many memories have a vector and how many wait for one. It reads whole indexes.
select name, dimensions, is_ready, (select count(*) from gaia.memory_vector where model = m.id),
    (select count(*) from gaia.memory_pending where model = m.id) + (select count(*) from gaia.memory where id < m.backfill_below)
from gaia.memory_model m
order by id;

-- name: batch
-- The texts that a job must embed. $1 its key
select m.id, m.content from gaia.memory m
where m.id = any (array(select memory from gaia.memory_pending where job = $1))
order by m.id;

-- name: vectorsList
-- The memories of a user that have a vector. $1 owner, $2 model
select array(select memory from gaia.memory_vector where owner = $1 and model = $2);

-- name: vectorsRead
-- A user's vectors that were added after a version.
-- $1 owner, $2 model, $3 version, $4 at most
select memory, version, embedding from gaia.memory_vector
where owner = $1 and model = $2 and version > $3
order by version
limit $4;

-- name: vectorsOf
-- $1 ids, $2 model
select memory, embedding from gaia.memory_vector where memory = any ($1::int8[]) and model + 0 = $2;

-- name: vectorsSave
-- $1 the key of the job, $2 ids, $3 their vectors, one after another
select gaia.memory_save_vectors($1, $2, $3::float8[]::real[]);

-- name: tick
-- Enqueues jobs that embed memories. Returns the milliseconds until it is due again.
-- $1 term
select gaia.memory_tick() from gaia.leader where term = $1;
