-- A learner's latest events, in the same form as in the reasons of an alert. The range of times spares most partitions.
-- $1 class, $2 learner
select coalesce(json_agg(e order by at desc), '[]')::text
from (
    select at, kind, item, answer, target, duration_ms
    from usability.event
    where learner = $2 and class = $1
      and at > (select active_at - interval '7 days' from usability.member where class = $1 and learner = $2)
    order by at desc
    limit 100) e
