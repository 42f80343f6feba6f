-- The alerts that a teacher can answer, the most urgent first. The limit has room for the highest alerts_max and for acknowledged
-- alerts. Only the first 30 come with their events, which are most of the size.
-- $1 class
select a.id, a.learner, coalesce(m.name, a.learner), a.item, a.state, a.score, a.created_at, m.helped_at, a.teacher, a.intervention,
    a.outcome, array(select r ->> 'text' from jsonb_array_elements(a.reasons) r),
    case when row_number() over urgency <= 30 then a.reasons::text end
from usability.alert a
cross join lateral (select name, helped_at from usability.member where class = a.class and learner = a.learner offset 0) m
where a.class = $1 and a.closed_at is null and a.state <> 'queued'
window urgency as (
    order by a.state = 'acknowledged', (m.helped_at > now() - interval '1 hour') is true, a.state = 'open', a.score desc, a.id)
order by row_number() over urgency
limit 1200
