-- A queue of this subsystem is full. Makes its due jobs due later, so that they do not hold up the jobs of other subsystems.
-- $1 term; $2 subsystem; $3 the only key, or null; $4 for how many seconds; $5 rows at most
with refused as (
    select subsystem, key
    from gaia.scheduled_job
    where subsystem = $2 and ($3::text is null or key = $3) and due_at <= now() and reason <> 'answer'
      and exists (select from gaia.leader where term = $1)
    order by key
    limit $5
    -- Rows that are locked are read again in the next round.
    for update skip locked
)
update gaia.scheduled_job a
set due_at = now() + make_interval(secs => $4)
from refused r
where a.subsystem = r.subsystem and a.key = r.key
