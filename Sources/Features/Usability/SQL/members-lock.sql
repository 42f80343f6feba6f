-- Locks and reads the members who have given consent. The caller has sorted them.
-- $1 classes, $2 learners, $3 whether consent is assumed
select m.class, m.learner, m.name, m.lesson, m.item, m.history, m.state, m.since, m.score, m.reason, m.has_alert, m.ended_at,
    m.cleared_at, c.threshold + m.threshold_raise, c.working_since
from unnest($1::text[], $2::text[]) as w (class, learner)
-- With "offset 0", the planner cannot read a whole table that was small when it made the plan.
cross join lateral (select * from usability.class where id = w.class offset 0) c
cross join lateral (select * from usability.member where class = w.class and learner = w.learner for no key update) m
where coalesce((select is_granted from usability.consent where learner_hash = usability.hash(w.learner)), $3)
