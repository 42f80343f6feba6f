-- The limits that each worker keeps in memory: the rules, and the closed names with the remaining time.
-- $1 the most of each
(select r.name, r.rate, r.burst, r.concurrency, null::float8 as closed_ms from gaia.limit_rule r order by r.name limit $1)
union all
(select c.name, null, null, null, (extract(epoch from c.until - clock_timestamp()) * 1000)::float8
from gaia.limit_closed c where c.until > clock_timestamp() order by c.until desc limit $1)
