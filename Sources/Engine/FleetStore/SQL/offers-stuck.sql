-- Offers that no live worker can take, by reason. $1 the most to count in a bucket; null for all
select s.subsystem, s.reason, sum(o.jobs)::int8 as jobs, (extract(epoch from now() - min(s.since)) * 1000)::int8 as oldest_ms
from gaia.stuck_bucket s
cross join lateral (select count(*) as jobs from (select from gaia.offer where bucket = s.bucket order by since limit $1::int8) b) o
group by s.subsystem, s.reason
order by jobs desc, s.subsystem, s.reason
limit 20
