-- The local time of a zone. No row if there is no such zone.
-- $1 zone
select to_char(now() at time zone z.name, 'YYYY-MM-DD HH24:MI') as local_now
from pg_timezone_names z
where z.name = $1
limit 1
