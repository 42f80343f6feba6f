-- The schemas of a type in other releases than the one that asks: those of live workers, and that of the worker that started last.
-- That worker may be restarting.
-- $1 type; $2 its schema in the worker that asks, null if that has no handler; $3 the release of that worker, $4 its version
with releases as materialized (
    select distinct on (types_hash, release, version) types, release, version
    from gaia.worker
    where state <> 'gone' and lease_until > now()
)
select r.types ->> $1::text as schema, true as is_live
from releases r
where r.types ->> $1::text is not null
  and (r.types ->> $1::text, r.release, r.version) is distinct from ($2::text, $3::text, $4::text)
union all
select t.schema, false from gaia.job_type t where t.name = $1::text and t.schema is distinct from $2::text
