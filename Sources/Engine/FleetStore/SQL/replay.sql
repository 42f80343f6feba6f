-- Runs discarded jobs again. Locks all jobs before it locks anything else that belongs to them. A job that was added meanwhile
-- counts as unknown.
-- $1 subsystems, $2 keys, $3 new payloads or nulls, $4 only jobs with this fencing token, or null
with named as materialized (
    select * from unnest($1::text[], $2::text[], $3::text[]) as u (subsystem, key, payload) order by subsystem, key
), locked as materialized (
    select j.subsystem, j.key
    from gaia.job j
    join named n on n.subsystem = j.subsystem and n.key = j.key
    where j.token = coalesce($4::int8, j.token)
    order by j.subsystem, j.key
    for no key update of j
)
select n.subsystem, n.key,
    case when l.key is null then 'unknown' else gaia.replay(n.subsystem, n.key, n.payload) end as answer
from named n
left join locked l on l.subsystem = n.subsystem and l.key = n.key
where (select count(*) from locked) >= 0
