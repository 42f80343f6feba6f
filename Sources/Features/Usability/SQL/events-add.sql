-- Stores and counts the events that are new. Returns them, and for answers the times of their cohorts.
-- $1 to $12: one array for each column, $13 app, $14 the wait from which an app is slow
with stored as (
    insert into usability.event (learner, at, id, class, lesson, item, kind, answer, target, session, duration_ms, wait_ms, app)
    select *, $13::text from unnest(
        $1::text[], $2::timestamptz[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
        $10::text[], $11::int4[], $12::int4[])
    on conflict do nothing
    returning learner, at, id, class, lesson, item, kind, duration_ms, wait_ms
), progress as (
    insert into usability.progress (class, lesson, item, learner, at, duration_ms)
    select class, lesson, item, learner, at, case when coalesce(wait_ms, 0) < $14 then duration_ms end
    from stored
    where kind in ('correct', 'error') and item is not null
    order by at
    on conflict do nothing
), counted as (
    insert into usability.event_count as c
    select date_trunc('minute', at), lesson, pg_backend_pid(), count(*), count(*) filter (where kind = 'correct'),
        count(*) filter (where kind = 'error'), count(*) filter (where kind = 'hint'), count(*) filter (where kind = 'help')
    from stored
    group by 1, 2
    on conflict (minute, lesson, writer) do update
    set events = c.events + excluded.events, correct = c.correct + excluded.correct, errors = c.errors + excluded.errors,
        hints = c.hints + excluded.hints, help_requests = c.help_requests + excluded.help_requests
)
select s.learner, s.at, s.id, c.median, c.deviation
from stored s
left join lateral (
    select median, deviation from usability.cohort where s.duration_ms > 0 and lesson = s.lesson and item = s.item offset 0) c on true
