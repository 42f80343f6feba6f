-- The columns are those of page-learners.sql.
-- $1 class, $2 the time of a snapshot
select l.key, coalesce((select name from usability.member where class = $1 and learner = l.key), l.key), l.value ->> 'item',
    l.value ->> 'state', (l.value ->> 'since')::timestamptz, null::timestamptz
from usability.snapshot s, jsonb_each(s.learners) l
where s.class = $1 and s.at = $2
order by array_position(array['struggling', 'slowing', 'system_slow', 'working', 'finished'], l.value ->> 'state'), 2
limit 500
