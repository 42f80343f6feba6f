-- The items of the three lessons with the most learners. Those who stopped an hour before the others do not count.
-- $1 class
select l.lesson, h.item, h.learners, h.struggled
from (
    select lesson, count(*) from usability.member
    where class = $1 and active_at > (select max(active_at) - interval '1 hour' from usability.member where class = $1)
    group by lesson order by 2 desc, 1 limit 3) l
cross join lateral (
    select item, learners, struggled from usability.heat
    where class = $1 and lesson = l.lesson order by struggled desc, first_at limit 100) h
