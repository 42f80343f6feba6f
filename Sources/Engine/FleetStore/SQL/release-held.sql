-- Makes held jobs due if neither their type, their subsystem nor the fleet is paused any more. Locked jobs are left to the next
-- round.
-- $1 term, $2 at most
with free as materialized (
    select j.subsystem, j.key
    from gaia.scheduled_job h
    join gaia.job j on j.subsystem = h.subsystem and j.key = h.key
    where h.reason = 'held'
      and not exists (select from gaia.pause p where p.scope in ('*', j.subsystem, j.type))
      and exists (select from gaia.leader where term = $1)
    limit $2
    for no key update of j, h skip locked
), released as (
    update gaia.job j
    set not_before = case when j.state in ('scheduled', 'retrying') then now() end
    from (select * from free order by subsystem, key) f
    where j.subsystem = f.subsystem and j.key = f.key
    returning j.subsystem, j.key
), scheduled as (
    update gaia.scheduled_job a
    set due_at = now(), reason = 'scheduled'
    from (select * from released order by subsystem, key) r
    -- Keeps the planner from reading the whole index of held rows for each job.
    where a.subsystem = r.subsystem and a.key = r.key and a.reason || '' = 'held'
    returning 1
)
select from scheduled
