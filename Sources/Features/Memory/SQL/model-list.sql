-- The registered models.
select id, name, dimensions, is_ready from gaia.memory_model order by id
