-- A worker has reported its messages. If it has returned some since a marker passed, they are in the queue again, and the marker
-- proves nothing. The two seconds are for the time from the marker's arrival until that was recorded.
-- $1 worker, $2 the time from server.sql, $3 ms since it last returned messages, or null
with voided as (
    update gaia.queue q set passed_until = null, marked_at = null
    from gaia.worker w
    where w.id = $1 and q.subsystem = any (w.subsystems) and q.passed_until > coalesce(q.checked_until, '-infinity')
      and q.passed_at - interval '2 seconds' < now() - $3::int8 * interval '1 millisecond'
)
update gaia.worker set reported_at = $2 where id = $1
