-- The ten lessons that were rated last, with their latest comments. Only a learner's last rating of a lesson counts.
-- $1 class
select lesson, count(*), avg(rating)::float8, coalesce((array_agg(comment order by at desc) filter (where comment <> ''))[:5], '{}')
from (select distinct on (lesson, learner) * from usability.rating where class = $1 order by lesson, learner, at desc) r
group by lesson
order by max(at) desc
limit 10
