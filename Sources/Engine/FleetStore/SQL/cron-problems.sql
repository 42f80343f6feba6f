-- Schedules that raise an alarm, the most overdue first.
-- $1 the seconds after which a schedule is overdue, $2 at most
select name, case when late_seconds >= $1 then late_seconds end as overdue_seconds, is_skipping, fault is not null as is_invalid,
    is_behind
from gaia.cron_status
where late_seconds >= $1 or is_skipping or is_behind or fault is not null
order by late_seconds desc, name
limit $2
