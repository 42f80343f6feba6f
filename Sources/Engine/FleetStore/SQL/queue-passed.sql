-- All messages that were published before a marker have left the queue.
-- $1 subsystem, $2 urgent, $3 the marker's time, $4 its secret
update gaia.queue set passed_until = $3, passed_at = now()
where subsystem = $1 and urgent = $2 and secret = $4 and $3 <= now() and $3 > coalesce(passed_until, '-infinity')
