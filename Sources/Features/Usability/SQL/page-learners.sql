-- Those who need help come first. The others are in the order of their names, so that they keep their places.
-- $1 class, $2 learner, or null for all
select learner, coalesce(name, learner), item, state, since, helped_at
from usability.learner_state
cross join lateral (select state in ('struggling', 'slowing') as needs_help) n
where class = $1 and ($2::text is null or learner = $2)
order by array_position(array['struggling', 'slowing', 'system_slow', 'working', 'finished'], state),
    (needs_help and helped_at > now() - interval '1 hour') is true, case when needs_help then score end desc,
    coalesce(name, learner) collate "default", learner
limit 500
