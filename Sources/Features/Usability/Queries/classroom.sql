-- What the pages for teachers read and write. The parameter @classes has the classes that the caller can see, or is null for all.

-- name: pageAnswer :optional
-- null: @classes
-- Returns the class, and whether the alert has changed. No row if the alert belongs to somebody else.
select a.class as class_id, usability.answer_alert(a.id, @answer, @actor, @note) as is_changed
from usability.alert a
where a.id = @alert and (@classes::text[] is null or a.class = any (@classes));

-- name: pageBegin :count
-- The first statement for a page of a class. Planning the others each time would cost more than running them. Times in JSON are in UTC.
select set_config('plan_cache_mode', 'force_generic_plan', true), set_config('timezone', 'UTC', true);

-- name: pageClass :optional
-- returns: Classroom
-- null: @classes
-- No row if the class belongs to somebody else.
select c.id, coalesce(c.title, c.id) as title, c.teacher, usability.is_fleet_slow(), m.learners as learner_count,
    m.present as present_count, m.delayed as delayed_count, a.active as active_count, a.queued as queued_count, now() as at
from usability.class c
cross join lateral (
    select count(*) as learners, count(*) filter (where state <> 'away') as present,
        count(*) filter (where state = 'system_slow') as delayed
    from usability.member where class = c.id) m
cross join lateral (
    select count(*) filter (where state <> 'queued') as active, count(*) filter (where state = 'queued') as queued
    from usability.alert where class = c.id and closed_at is null) a
where c.id = @class_id and (@classes::text[] is null or c.id = any (@classes));

-- name: pageClasses :many
-- returns: Classrooms.Entry
-- null: @classes
-- The classes that need attention come first. Learners are counted only for those that are listed.
-- @text: a part of the id, title or teacher.
select c.id, c.title, c.teacher, c.waiting, c.escalated, m.present, m.struggling, c.total
from (
    select c.id, coalesce(c.title, c.id) as title, c.teacher, a.waiting, a.escalated, count(*) over () as total
    from usability.class c
    cross join lateral (
        select count(*) as waiting, count(*) filter (where state = 'escalated') as escalated
        from usability.alert where class = c.id and closed_at is null and state <> 'acknowledged') a
    where (@classes::text[] is null or c.id = any (@classes))
      and strpos(lower(concat_ws(' ', c.id, c.title, c.teacher) collate "default"), lower(@text::text)) > 0
    order by escalated desc, c.teacher is not null, waiting desc, c.id
    limit @limit::int4) c
cross join lateral (
    select count(*) as present, count(*) filter (where state = 'struggling') as struggling
    from usability.member where class = c.id and state <> 'away') m
order by c.escalated desc, c.teacher is not null, c.waiting desc, c.id;

-- name: pageElsewhere :many
-- returns: Classroom.OtherClass
-- null: @classes
-- The same teacher's other classes that have waiting alerts.
select c.id, coalesce(c.title, c.id) as title, a.waiting
from usability.class c
cross join lateral (
    select count(*) as waiting from usability.alert where class = c.id and closed_at is null and state in ('open', 'escalated')) a
where c.teacher = (select teacher from usability.class where id = @class_id) and c.id <> @class_id and a.waiting > 0
  and (@classes::text[] is null or c.id = any (@classes))
order by a.waiting desc, c.id
limit 10;

-- name: pageEvents :one
-- A learner's latest events, in the same form as in the reasons of an alert. The range of times spares most partitions.
select coalesce(json_agg(e order by at desc), '[]')::text
from (
    select at, kind, usability.question(@class_id, lesson, item, @learner), answer, target, duration_ms
    from usability.event
    where learner = @learner and class = @class_id
      and at > (select active_at - interval '7 days' from usability.member where class = @class_id and learner = @learner)
    order by at desc
    limit 100) e;

-- name: pageFeed :many
-- returns: Classroom.Alert
-- null: question
-- The alerts that a teacher can answer, the most urgent first. The limit has room for the highest alerts_max and for acknowledged
-- alerts. Only the first 30 come with their events, which are most of the size.
select a.id, a.learner, coalesce(m.name, a.learner) as name, usability.question(@class_id, a.lesson, a.item, a.learner) as question,
    a.state, a.score, a.created_at, m.helped_at, a.teacher, a.intervention, a.outcome,
    array(select r ->> 'text' from jsonb_array_elements(a.reasons) r) as reasons,
    case when row_number() over urgency <= 30 then a.reasons else '[]' end as evidence, a.has_asked, a.is_stuck
from usability.alert a
cross join lateral (select name, helped_at from usability.member where class = a.class and learner = a.learner offset 0) m
where a.class = @class_id and a.closed_at is null and a.state <> 'queued'
window urgency as (
    order by a.state = 'acknowledged', not a.has_asked, not (a.has_asked or a.is_stuck),
        (m.helped_at > now() - interval '1 hour') is true, a.state = 'open', case when not a.has_asked then a.score end desc, a.id)
order by row_number() over urgency
limit 1200;

-- name: pageHeat :many
-- returns: Classroom.Heat
-- not null: lesson
-- The hardest items of the three lessons with the most learners. Those who stopped an hour before the others do not count.
select l.lesson, usability.question(@class_id, l.lesson, h.item), h.learners, h.struggled
from (
    select lesson, count(*) from usability.member
    where class = @class_id and active_at > (select max(active_at) - interval '1 hour' from usability.member where class = @class_id)
    group by lesson order by 2 desc, 1 limit 3) l
cross join lateral (
    select item, learners, struggled from usability.heat
    where class = @class_id and lesson = l.lesson order by struggled desc, first_at, item limit 8) h;

-- name: pageHistory :many
-- returns: Classroom.Alert
-- null: question
-- The alerts of a class, the latest first.
select a.id, a.learner, coalesce(m.name, a.learner) as name, usability.question(@class_id, a.lesson, a.item, a.learner) as question,
    a.state, a.score, a.created_at, m.helped_at, a.teacher, a.intervention, a.outcome,
    array(select r ->> 'text' from jsonb_array_elements(a.reasons) r) as reasons,
    '[]'::jsonb as evidence, a.has_asked, a.is_stuck
from usability.alert a
cross join lateral (select name, helped_at from usability.member where class = a.class and learner = a.learner offset 0) m
where a.class = @class_id and a.id < @below_id
order by a.id desc
limit @limit::int4;

-- name: pageLearnerAlerts :many
-- returns: Classroom.Alert
-- null: question
-- The latest alerts of a learner.
select a.id, a.learner, coalesce(m.name, a.learner) as name, usability.question(@class_id, a.lesson, a.item, a.learner) as question,
    a.state, a.score, a.created_at, m.helped_at, a.teacher, a.intervention, a.outcome,
    array(select r ->> 'text' from jsonb_array_elements(a.reasons) r) as reasons,
    a.reasons as evidence, a.has_asked, a.is_stuck
from usability.alert a
cross join lateral (select name, helped_at from usability.member where class = a.class and learner = a.learner offset 0) m
where a.class = @class_id and a.learner = @learner
order by a.id desc
limit 10;

-- name: pageLearners :many
-- returns: Classroom.Learner
-- null: @learner, question, card, reason
-- In the order of their names, so that they keep their places.
-- Without @learner, it lists all learners of the class.
select learner as id, coalesce(name, learner) as name, usability.question(@class_id, lesson, item, learner), state, card, score, reason
from usability.learner_state
where class = @class_id and (@learner::text is null or learner = @learner)
order by lower(normalize(coalesce(name, learner), nfd) collate "default"), learner
limit 500;

-- name: pageRatings :many
-- returns: Classroom.Rating
-- The ten lessons that were rated last, with their latest comments. Only a learner's last rating of a lesson counts.
select lesson, count(*), avg(rating)::float8 as mean,
    coalesce((array_agg(comment order by at desc) filter (where comment <> ''))[:5], '{}') as comments
from (select distinct on (lesson, learner) * from usability.rating where class = @class_id order by lesson, learner, at desc) r
group by lesson
order by max(at) desc
limit 10;

-- name: pageSnapshotHeat :many
-- returns: Classroom.Heat
select h.lesson, usability.question(@class_id, h.lesson, h.item), h.learners, h.struggled
from usability.snapshot s, jsonb_to_recordset(s.heat) as h (lesson text, item text, learners int8, struggled int8)
where s.class = @class_id and s.at = @at;

-- name: pageSnapshotLearners :many
-- returns: Classroom.Learner
-- null: question, card, reason
select l.key as id, n.name, usability.question(@class_id, l.value ->> 'lesson', l.value ->> 'item', l.key),
    l.value ->> 'state' as state, l.value ->> 'card' as card, (l.value -> 'score')::float8 as score, l.value ->> 'reason' as reason
from usability.snapshot s, jsonb_each(s.learners) l,
    coalesce((select name from usability.member where class = @class_id and learner = l.key), l.key) as n (name)
where s.class = @class_id and s.at = @at
order by lower(normalize(n.name, nfd)), 1
limit 500;

-- name: pageSnapshot :one
-- null: at, next
-- The time of the last snapshot up to a time, or else of the first one; and the time of the snapshot after it.
select s.at, (select min(at) from usability.snapshot where class = @class_id and at > s.at) as next
from (select coalesce(
    (select max(at) from usability.snapshot where class = @class_id and at <= @at),
    (select min(at) from usability.snapshot where class = @class_id)) as at offset 0) s;
