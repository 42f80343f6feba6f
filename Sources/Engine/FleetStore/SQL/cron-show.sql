-- $1 name
select *, (extract(epoch from deadline) * 1000)::int8 as deadline_ms
from gaia.cron_status
where name = $1
