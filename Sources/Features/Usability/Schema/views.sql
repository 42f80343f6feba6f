-- The views that users query in place of the tables. Their columns are a promise, as are those of usability.struggling: see
-- docs/reference/sql.md.

create or replace view usability.events as
select id, at, kind, app, class, learner, lesson, item, skill, answer, target, session, duration_ms, wait_ms from usability.event;

create or replace view usability.alerts as
select id, class, learner, lesson, item, state, score, reasons, created_at, opened_at, acknowledged_at, closed_at, teacher, intervention,
    outcome
from usability.alert;

create or replace view usability.ratings as select id, at, app, class, learner, lesson, rating, comment from usability.rating;
