-- $1 the name before the first, $2 how many
select *, (extract(epoch from deadline) * 1000)::int8 as deadline_ms
from gaia.cron_status
where name > $1
order by name
limit $2
