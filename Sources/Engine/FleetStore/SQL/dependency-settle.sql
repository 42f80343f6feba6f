-- Applies verdicts of dependency-review.sql, job by job. Returns the number of jobs whose dependencies have changed.
-- $1 term; one array per column: $2 subsystem, $3 key, $4 upstream subsystem, $5 upstream key, $6 verdict
select count(*) filter (where gaia.settle_dependencies(subsystem, key, subsystems, keys, verdicts)) as changed
from (
    select subsystem, key, array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys,
        array_agg(verdict) as verdicts
    from unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::text[])
        as v (subsystem, key, upstream_subsystem, upstream_key, verdict)
    where exists (select from gaia.leader where term = $1)
    group by subsystem, key
    order by subsystem, key
) job
