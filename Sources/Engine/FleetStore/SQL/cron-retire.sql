-- Skips the due ticks of a schedule whose times are about to change. The caller has locked it.
-- $1 name, $2 the ticks after the next one in local time, $3 whether the schedule is hourly
select coalesce(sum(s.ticks), 0)::int8 as skipped
from gaia.cron c, gaia.cron_ticks(c, $2::text[]::timestamp[], $3) t (ticks),
    gaia.cron_skip_ticks(c, t.ticks, cardinality(t.ticks) - 1, 'changed', null) s
where c.name = $1
