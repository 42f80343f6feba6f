-- What keeps an offered job from the pull workers. No row: it is not offered.
-- $1 subsystem, $2 key, $3 affinity wait in ms
select o.alone, u.key as path_task, u.name as path_session,
    (select s.reason from gaia.stuck_bucket s where s.bucket = o.bucket) as stuck,
    (select o.lesson from gaia.choices($3 * interval '1 millisecond') c
        where c.bucket = o.bucket and o.since > c.open_before) as reserved_for,
    (select count(*) from gaia.free_pull_worker w where gaia.can_run(w, o.subsystem, o.capabilities, o.alone, null)) as free
from gaia.offer o
left join lateral (
    select c.key, w.name
    from gaia.pull_claim c join gaia.worker w on w.id = c.worker
    where (c.paths && o.prefixes or c.prefixes && o.paths)
    order by c.key
    limit 1
) u on true
where o.subsystem = $1 and o.key = $2
