-- Whether each of these jobs waits, or waited, for all of its upstream jobs.
-- $1 subsystems, $2 keys, $3 lists of upstream jobs as JSON
select gaia.has_dependencies(subsystem, key, after::jsonb)
from unnest($1::text[], $2::text[], $3::text[]) with ordinality as w (subsystem, key, after, position)
order by position
