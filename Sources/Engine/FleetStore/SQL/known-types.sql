-- The names of all known subsystems and types.
-- $1 at most, of each
(select name, false as is_type from gaia.subsystem order by name limit $1)
union all
(select name, true from gaia.job_type order by name limit $1)
