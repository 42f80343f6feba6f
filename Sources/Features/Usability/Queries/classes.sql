-- Classes, consent and retention.

-- name: classList :many
-- returns: UsabilityStore.ClassRecord
-- null: @class_id, alert_threshold
-- Without @class_id, it lists all classes.
select c.id, c.title, c.teacher, m.present, m.struggling, c.threshold, c.alerts_max,
    (1000 * extract(epoch from c.escalate_after))::int8 as escalate_after_ms, c.budget,
    nullif(usability.alert_threshold(c.id), 'infinity') as alert_threshold
from usability.class c
cross join lateral (
    select count(*) as present, count(*) filter (where state = 'struggling') as struggling
    from usability.member where class = c.id and state <> 'away') m
where @class_id::text is null or c.id = @class_id
order by c.id;

-- name: classSet :count
-- null: @title, @teacher, @threshold, @alerts_max, @escalate_after_seconds, @budget
-- Null keeps a value. An empty title or teacher removes it.
update usability.class
set title = nullif(coalesce(@title::text, title), ''), teacher = nullif(coalesce(@teacher::text, teacher), ''),
    threshold = coalesce(@threshold::float8, threshold), alerts_max = coalesce(@alerts_max::int4, alerts_max),
    escalate_after = coalesce(make_interval(secs => @escalate_after_seconds::int4), escalate_after),
    budget = coalesce(@budget::float8, budget)
where id = @class_id;

-- name: consentSet :count
select usability.set_consent(@learner, @is_granted);

-- name: forget :many
select what, deleted from usability.forget(@learner, 5000);

-- name: prune :one
-- Deletes some old rows. Returns whether that was all.
select usability.prune(now() - make_interval(days => @days), now() - make_interval(days => @snapshot_days));

-- name: pruned :count
-- A transaction of its own: usability.tick locks this row first and the events afterwards.
update usability.upkeep set pruned_at = now();

-- name: eventsDrop :one
-- Drops old events. Returns false if that is not possible now.
select usability.drop_events(now() - make_interval(days => @days));

-- name: tick :optional
-- Snapshots, escalation and the next review of learners. Returns the milliseconds until it is due again.
select usability.tick() as due_in_ms from gaia.leader where term = @term;

-- name: demoAlerts :many
-- not null: name
-- The alerts that the demo has not printed yet.
-- Each event of the demo has a name and an item.
select a.id, m.name, usability.question(a.class, a.lesson, a.item, a.learner) as question, a.score,
    (select string_agg(r ->> 'text', '; ') from jsonb_array_elements(a.reasons) r) as reasons, a.has_asked
from usability.alert a join usability.member m using (class, learner) where a.id > @last_printed_id order by a.id;
