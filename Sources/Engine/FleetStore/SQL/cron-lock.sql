-- Locks a schedule, and returns it like cron-due.sql.
-- $1 name
select name, expression, zone, type, catch_up, next_at, waits_for, next_at <= now() as is_due,
    to_char(gaia.zone_time(next_at, zone), 'YYYY-MM-DD HH24:MI') as local_tick,
    to_char(gaia.zone_time(now(), zone), 'YYYY-MM-DD HH24:MI') as local_now
from gaia.cron
where name = $1
for no key update
