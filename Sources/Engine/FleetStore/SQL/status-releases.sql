-- The workers that hold a lease, grouped by what they run. The group with the oldest worker comes first.
-- $1 at most
select r.release, r.version, r.workers,
    array(select t from gaia.worker w, jsonb_object_keys(w.types) t where w.id = r.first order by t collate "C") as types
from (
    select release, version, min(id) as first, array_agg(name order by id) as workers
    from gaia.worker
    where state <> 'gone' and mode = 'push'
    group by release, version, types_hash
) r
order by r.first
limit $1
