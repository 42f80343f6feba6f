-- The jobs and workers of each pull subsystem. `gaia top` reads it every second, so it counts at most $1 offers of each.
select p.name,
    -- The order makes the planner use the index, and so skip the offers of other subsystems.
    (select count(*) from (select from gaia.offer where subsystem = p.name order by key limit $1) o) as offered,
    coalesce(extract(epoch from now() - h.since), 0)::float8 as oldest_seconds,
    (select count(*) from gaia.pull_claim where subsystem = p.name) as running,
    (select count(*) from gaia.worker where mode = 'pull' and state <> 'gone' and p.name = any (subsystems)) as workers
from gaia.pull_subsystem p
left join (select subsystem, min(since) as since from gaia.offer_head group by subsystem) h on h.subsystem = p.name
order by p.name
