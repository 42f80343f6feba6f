-- Checks dependencies for cycles. In a long chain each check is slow, so after 20 ms the rest is left to the next review.
-- $1 term; one array per column: $2 subsystem, $3 key, $4 upstream subsystem, $5 upstream key
select count(case when position = 1 or clock_timestamp() < statement_timestamp() + interval '20 milliseconds'
    then gaia.break_cycle(subsystem, key, upstream_subsystem, upstream_key) end)
from unnest($2::text[], $3::text[], $4::text[], $5::text[])
    with ordinality as v (subsystem, key, upstream_subsystem, upstream_key, position)
where exists (select from gaia.leader where term = $1)
