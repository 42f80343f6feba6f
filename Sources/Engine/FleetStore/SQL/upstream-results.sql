-- A page of the jobs that a job has waited for, with their outputs. A dead-lettered job counts as discarded.
-- $1 subsystem, $2 key, $3 subsystem and $4 key of the first upstream job, $5 at most
select d.upstream_subsystem, d.upstream_key,
    coalesce(u.state, (select 'discarded' from gaia.dead_letter where subsystem = d.upstream_subsystem and key = d.upstream_key)),
    u.output
from (
    select upstream_subsystem, upstream_key from gaia.dependency
    where subsystem = $1 and key = $2 and (upstream_subsystem, upstream_key) >= ($3, $4)
    order by upstream_subsystem, upstream_key
    limit $5::int8
) d
left join lateral (
    select state, output from gaia.job where subsystem = d.upstream_subsystem and key = d.upstream_key offset 0
) u on true
order by d.upstream_subsystem, d.upstream_key
