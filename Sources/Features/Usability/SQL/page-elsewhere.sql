-- The other classes of the same teacher in which alerts wait.
-- $1 class
select c.id, coalesce(c.title, c.id), a.waiting
from usability.class c
cross join lateral (
    select count(*) as waiting from usability.alert where class = c.id and closed_at is null and state in ('open', 'escalated')) a
where c.teacher = (select teacher from usability.class where id = $1) and c.id <> $1 and a.waiting > 0
order by a.waiting desc, c.id
limit 10
