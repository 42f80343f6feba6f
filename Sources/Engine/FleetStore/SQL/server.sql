-- A text that changes with each failover, restore or restart. And a time, if a marker waits for this worker to report its
-- messages. It is a moment ago, because messages from before the marker can still be on their way.
-- $1 worker
select s::text, (
    select moment
    from gaia.worker w, gaia.queue q, (select now() - interval '500 milliseconds' as moment) m
    where w.id = $1 and q.subsystem = any (w.subsystems) and q.passed_until > coalesce(q.checked_until, '-infinity')
      and q.passed_at <= moment and (w.reported_at between q.passed_at and now()) is not true
    limit 1)
from gaia.server s
