-- The classes that need attention come first. Learners are counted only for those that are listed.
-- $1 teacher, or null for all, $2 a part of the id, title or teacher, $3 the most rows
select c.id, c.title, c.teacher, c.has_token, c.waiting, c.escalated, m.present, m.struggling, c.total
from (
    select c.id, coalesce(c.title, c.id) as title, c.teacher, a.waiting, a.escalated, count(*) over () as total,
        exists (select from gaia.access_token where name = c.teacher and role in ('teacher', 'operator')) as has_token
    from usability.class c
    cross join lateral (
        select count(*) as waiting, count(*) filter (where state = 'escalated') as escalated
        from usability.alert where class = c.id and closed_at is null and state <> 'acknowledged') a
    where ($1::text is null or c.teacher = $1)
      and strpos(lower(concat_ws(' ', c.id, c.title, c.teacher) collate "default"), lower($2::text)) > 0
    order by escalated desc, has_token, waiting desc, c.id
    limit $3::int4) c
cross join lateral (
    select count(*) as present, count(*) filter (where state = 'struggling') as struggling
    from usability.member where class = c.id and state <> 'away') m
order by c.escalated desc, c.has_token, c.waiting desc, c.id
