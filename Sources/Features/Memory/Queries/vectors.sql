-- Embedding models and the vectors of memories.

-- name: modelAdd :count
select gaia.memory_add_model(@name, @dimensions);

-- name: modelDrop :count
-- Removes a model with its vectors.
delete from gaia.memory_model where name = @name and dimensions = @dimensions;

-- name: modelList :many
-- The registered models.
select id, name, dimensions, is_ready from gaia.memory_model order by id;

-- name: modelProgress :many
-- returns: ModelProgress
-- For each model, how many memories have a vector and how many wait for one. It reads whole indexes.
select name, dimensions, is_ready as ready, (select count(*) from gaia.memory_vector where model = m.id) as vectors,
    (select count(*) from gaia.memory_pending where model = m.id) + (select count(*) from gaia.memory where id < m.backfill_below)
        as waiting
from gaia.memory_model m
order by id;

-- name: batch :many
-- The texts that a job must embed.
select m.id, m.content from gaia.memory m
where m.id = any (array(select memory from gaia.memory_pending where job = @job_key))
order by m.id;

-- name: vectorsList :one
-- The memories of a user that have a vector.
select array(select memory from gaia.memory_vector where owner = @owner and model = @model);

-- name: vectorsRead :many
-- A user's vectors that were added after a version.
select memory, version, embedding from gaia.memory_vector
where owner = @owner and model = @model and version > @version
order by version
limit @limit;

-- name: vectorsOf :many
select memory, embedding from gaia.memory_vector where memory = any (@ids::int8[]) and model + 0 = @model;

-- name: vectorsSave :one
-- @numbers: the vectors of @ids, one after another.
select gaia.memory_save_vectors(@job_key, @ids, @numbers::float8[]::real[]);

-- name: tick :optional
-- Enqueues jobs that embed memories. Returns the milliseconds until it is due again.
select gaia.memory_tick() as due_in_ms from gaia.leader where term = @term;
