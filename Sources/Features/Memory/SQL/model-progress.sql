-- For each model, how many memories have a vector and how many wait for one. It reads whole indexes.
select name, dimensions, is_ready, (select count(*) from gaia.memory_vector where model = m.id),
    (select count(*) from gaia.memory_pending where model = m.id) + (select count(*) from gaia.memory where id < m.backfill_below)
from gaia.memory_model m
order by id
