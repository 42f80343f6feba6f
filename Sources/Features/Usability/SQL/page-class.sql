-- No row if the class belongs to somebody else.
-- $1 class, $2 teacher, or null for any
select coalesce(c.title, c.id), c.teacher, usability.is_fleet_slow(), m.learners, m.present, m.delayed, a.active, a.queued, now()
from usability.class c
cross join lateral (
    select count(*) as learners, count(*) filter (where state <> 'away') as present,
        count(*) filter (where state = 'system_slow') as delayed
    from usability.member where class = c.id) m
cross join lateral (
    select count(*) filter (where state <> 'queued') as active, count(*) filter (where state = 'queued') as queued
    from usability.alert where class = c.id and closed_at is null) a
where c.id = $1 and ($2::text is null or c.teacher = $2)
