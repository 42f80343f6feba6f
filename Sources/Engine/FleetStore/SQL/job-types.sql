-- The known types. The schema is that of the live worker that started last, if there is one: the table may have the schema of a
-- release that is gone.
-- $1 at most
with live as materialized (
    select distinct on (s.key) s.key as name, s.value as schema
    from (
        select distinct on (types_hash) id, types from gaia.worker
        where state <> 'gone' and lease_until > now() order by types_hash, id desc
    ) w, jsonb_each_text(w.types) s
    order by s.key, w.id desc
), schemas as materialized (
    select jsonb_object_agg(name, schema) as by_name from live
)
select name, summary, coalesce((select by_name from schemas) ->> name, schema) as schema, attempts_max, timeout_ms, repeatable
from gaia.job_type order by name limit $1
