-- $1 worker, $2 the time from server.sql
update gaia.worker set reported_at = $2 where id = $1
