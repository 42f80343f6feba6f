-- For gaia usability classes. The column names are the headings.
-- $1 class or null
select c.id as class, coalesce(c.title, '') as title,
    case when c.teacher is null then '(none)'
        when exists (select from gaia.access_token where name = c.teacher and role is not null) then c.teacher
        else c.teacher || ' (no token)' end as teacher,
    m.present::text, m.struggling::text, c.threshold::text, c.alerts_max::text as "most alerts",
    extract(epoch from c.escalate_after)::int8 || ' s' as "escalate after"
from usability.class c
cross join lateral (
    select count(*) as present, count(*) filter (where state = 'struggling') as struggling
    from usability.member where class = c.id and state <> 'away') m
where $1::text is null or c.id = $1
order by c.id
