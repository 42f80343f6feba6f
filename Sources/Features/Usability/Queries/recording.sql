-- Stores the events of learners, and updates their state and alerts.

-- name: begin :one
-- The first statement of a transaction that stores data about learners. Returns the time.
select now(), usability.lock_consent(true);

-- name: classesAdd :count
insert into usability.class (id)
select distinct c from unnest(@classes::text[]) c where not exists (select from usability.class where id = c offset 0) order by 1
on conflict do nothing;

-- name: eventsAdd :many
-- null: @items[], @answers[], @targets[], @sessions[], @durations_ms[], @waits_ms[], @skills[], median, deviation, difficulty
-- Stores the events that are new. Returns them, with the times of their cohorts and the item's difficulty for the class.
-- @slow_wait_ms: the wait from which an app is slow.
-- @keeps_events: false to keep only their ids. A repeat is also recognised if it comes after that setting has changed.
with given as not materialized (
    select * from unnest(
        @learners::text[], @times::timestamptz[], @ids::text[], @classes::text[], @lessons::text[], @items::text[], @kinds::text[],
        @answers::text[], @targets::text[], @sessions::text[], @durations_ms::int4[], @waits_ms::int4[], @skills::text[]
    ) as given (learner, at, id, class, lesson, item, kind, answer, target, session, duration_ms, wait_ms, skill)
), kept as (
    insert into usability.event (learner, at, id, class, lesson, item, kind, answer, target, session, duration_ms, wait_ms, skill, app)
    select *, @app::text from given
    where @keeps_events::bool and (not (select exists (select from usability.event_id))
        or not exists (select from usability.event_id where (learner, at, id) = (given.learner, given.at, given.id) offset 0))
    on conflict do nothing
    returning learner, at, id, class, lesson, item, kind, duration_ms, wait_ms
), noted as (
    insert into usability.event_id (learner, at, id)
    select learner, at, id from given
    where not @keeps_events
      and not exists (select from usability.event where (learner, at, id) = (given.learner, given.at, given.id) offset 0)
    on conflict do nothing
    returning learner, at, id
), stored as materialized (
    select * from kept
    union all
    select distinct on (learner, at, id) learner, at, id, class, lesson, item, kind, duration_ms, wait_ms
    from noted join given using (learner, at, id)
), progress as (
    insert into usability.progress (class, lesson, item, learner, at, duration_ms, is_wrong)
    select class, lesson, item, learner, at, case when coalesce(wait_ms, 0) < @slow_wait_ms then duration_ms end, kind = 'error'
    from stored
    where kind in ('correct', 'error') and item is not null
    order by at
    on conflict do nothing
)
select s.learner, s.at, s.id, c.median, c.deviation, (
    select count(*) filter (where is_wrong) / count(is_wrong)::float8
    from (
        select is_wrong from usability.progress
        where s.kind in ('correct', 'error', 'hint') and class = s.class and lesson = s.lesson and item = s.item
        order by learner limit 30) classmates
    having count(is_wrong) >= 5) as difficulty
from stored s
left join lateral (
    select median, deviation from usability.cohort where s.duration_ms > 0 and lesson = s.lesson and item = s.item offset 0) c on true;

-- name: partitionsAdd :count
select usability.add_partitions(@times);

-- name: membersAdd :count
select usability.add_members(@classes, @learners, @assumes_consent);

-- name: membersLock :many
-- Locks and reads the members who have given consent. The caller has sorted them.
select m.row_id::text, m.class as class_id, m.learner, m.name, m.lesson, m.item, m.history, m.state, m.since, m.score, m.reason,
    m.has_alert, m.ended_at, m.cleared_at, c.threshold, c.working_since, m.threshold_raise,
    -- usability.raise_alert checks the budget. This only keeps a learner who was refused from trying again with each event.
    case when m.state = 'struggling' and not m.has_alert then usability.alert_threshold(m.class) else 0 end as score_needed,
    case when m.state = 'struggling' and not m.has_alert then usability.alert_threshold(m.class, if_stuck => true) else 0 end
        as stuck_needed
from unnest(@classes::text[], @learners::text[]) as w (class, learner)
-- With "offset 0", the planner cannot read a whole table that was small when it made the plan.
cross join lateral (select * from usability.class where id = w.class offset 0) c
cross join lateral (select ctid as row_id, * from usability.member where class = w.class and learner = w.learner for no key update) m
where coalesce((select is_granted from usability.consent where learner_hash = gaia.text_hash(w.learner)), @assumes_consent);

-- name: membersSave :count
-- null: @names[], @lessons[], @items[], @reasons[]
-- Updates members that the caller has locked, and has not changed since. @row_ids: from `SQL.membersLock`.
-- @struggles: whether each learner struggles with the item.
with saved as (
    update usability.member
    set name = given.name, lesson = given.lesson, item = given.item, active_at = given.active_at, history = given.history,
        state = given.state, since = given.since, score = given.score, reason = given.reason, has_alert = given.has_alert,
        ended_at = given.ended_at
    from unnest(
            @row_ids::text[]::tid[], @names::text[], @lessons::text[], @items::text[], @active_at::timestamptz[], @histories::bytea[],
            @states::text[], @since::timestamptz[], @scores::float8[], @reasons::text[], @has_alert::bool[], @ended_at::timestamptz[])
        as given (row_id, name, lesson, item, active_at, history, state, since, score, reason, has_alert, ended_at)
    where member.ctid = given.row_id
)
insert into usability.progress as p (class, lesson, item, learner, has_struggled)
select * from unnest(@classes::text[], @lessons, @items, @learners::text[], @struggles::bool[]) as m (class, lesson, item, learner, struggles)
where struggles
on conflict (class, lesson, item, learner) do update set has_struggled = true where not p.has_struggled;

-- name: membersSilent :many
-- returns: Member.ID
-- The learners who are present, but have done nothing for 30 seconds.
select class as class_id, learner from usability.member where state <> 'away' and active_at < now() - interval '30 seconds';

-- name: titlesAdd :count
-- The caller has locked the members. An unchanged title is written once a day, so that it is kept while it is in use.
insert into usability.item_title as t (class, lesson, item, learner, title, at)
select distinct on (1, 2, 3, 4) *
from unnest(@classes::text[], @lessons::text[], @items::text[], @learners::text[], @titles::text[], @times::timestamptz[])
order by 1, 2, 3, 4, 6 desc
on conflict (class, lesson, item, learner) do update set title = excluded.title, at = excluded.at
where excluded.at >= t.at and (excluded.title <> t.title or excluded.at > t.at + interval '1 day');

-- name: alertEnd :count
select usability.end_alert(@class_id, @learner, @outcome);

-- name: alertRaise :count
select usability.raise_alert(@class_id, @learner, @reasons::jsonb);

-- name: alertUpdate :count
select usability.update_alert(@class_id, @learner, @reasons::jsonb);

-- name: alertsOpen :count
select usability.open_alerts(@classes);

-- name: reviewBegin :one
-- Notes that the queue has moved. Returns the time, and whether old data is due to be deleted.
update usability.upkeep set review_due_at = null returning now(), pruned_at < now() - interval '1 hour' as is_pruning_due;

-- name: cohortsUpdate :count
-- Computes the answer times of the items that learners work on, as AnswerTimes does. A cohort with many answers changes slowly.
insert into usability.cohort as c (lesson, item, answers, median, deviation, at)
select due.lesson, due.item, t.answers, case when t.answers >= @answers_min::int4 then t.median end,
    (select percentile_cont(0.5) within group (order by abs(time - t.median)) from unnest(t.times) time), now()
from (
    select lesson, item
    from (select distinct lesson, item from usability.member where state <> 'away' and item is not null) m
    left join lateral (select answers, at from usability.cohort where lesson = m.lesson and item = m.item offset 0) old on true
    where old.at is null or old.answers < 30 or old.at < now() - interval '5 minutes'
    order by old.at nulls first
    limit 500) due
cross join lateral (
    select count(*) as answers, array_agg(time) as times, percentile_cont(0.5) within group (order by time) as median
    from (
        select ln(duration_ms) as time from usability.progress
        where lesson = due.lesson and item = due.item and duration_ms > 0
        order by at desc limit @answers_max) latest) t
order by 1, 2
on conflict (lesson, item) do update
set answers = excluded.answers, median = excluded.median, deviation = excluded.deviation, at = excluded.at;

-- name: rate :one
-- null: @comment
-- Stores a rating once. Returns whether the learner has given consent.
with consent as (
    select coalesce((select is_granted from usability.consent where learner_hash = gaia.text_hash(@learner)), @assumes_consent)
        as is_granted
), stored as (
    insert into usability.rating (learner, id, class, lesson, app, rating, comment)
    select @learner, @id, @class_id, @lesson, @app, @rating, @comment::text from consent where is_granted
    on conflict do nothing
)
select is_granted from consent;
