-- Schedules that are due, with the local time of their zone. Those that the leader has not looked at for the longest time come first,
-- so schedules that wait or catch up cannot starve others.
-- $1 at most
select name, expression, zone, type, catch_up, next_at, waits_for,
    to_char(gaia.zone_time(next_at, zone), 'YYYY-MM-DD HH24:MI') as local_tick,
    to_char(gaia.zone_time(now(), zone), 'YYYY-MM-DD HH24:MI') as local_now
from gaia.cron
where next_at <= now() and not paused
  and (retry_at is null or retry_at <= now()
    or waits_for is not null and not gaia.is_unfinished(split_part(waits_for, '/', 1), substr(waits_for, strpos(waits_for, '/') + 1)))
order by greatest(next_at, checked_at, retry_at)
limit $1
for no key update skip locked
