-- Returns the given subsystems that are paused and have a cancelled job. A request counts if it was made during the pause, or
-- if it was made earlier and its job has not arrived yet.
-- $1 subsystems, $2 the age of the oldest request in ms
select distinct s.name
from unnest($1::text[]) as s (name)
join gaia.pause p on p.scope in ('*', s.name)
where exists (
    select from gaia.cancellation c
    where c.subsystem = s.name and c.requested_at > now() - $2::int8 * interval '1 millisecond'
      and (c.requested_at >= p.since or not exists (select from gaia.job j where j.subsystem = c.subsystem and j.key = c.key)))
