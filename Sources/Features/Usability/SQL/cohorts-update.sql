-- Computes the answer times of the items that learners work on, as AnswerTimes does. A cohort with many answers changes slowly.
-- $1 the fewest answers, $2 the most
insert into usability.cohort as c (lesson, item, answers, median, deviation, at)
select due.lesson, due.item, t.answers, case when t.answers >= $1 then t.median end,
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
        order by at desc limit $2) latest) t
order by 1, 2
on conflict (lesson, item) do update
set answers = excluded.answers, median = excluded.median, deviation = excluded.deviation, at = excluded.at
