-- The alerts of a class, the latest first. The columns are those of page-feed.sql.
-- $1 class, $2 only ids below this, $3 the most rows
select a.id, a.learner, coalesce(m.name, a.learner), a.item, a.state, a.score, a.created_at, m.helped_at, a.teacher, a.intervention,
    a.outcome, array(select r ->> 'text' from jsonb_array_elements(a.reasons) r), null::text
from usability.alert a
cross join lateral (select name, helped_at from usability.member where class = a.class and learner = a.learner offset 0) m
where a.class = $1 and a.id < $2
order by a.id desc
limit $3::int4
