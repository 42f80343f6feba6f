-- Live pull workers with their jobs, each as a `SessionRecord`.
-- $1 only this name, $2 only sessions, and only their tasks; $3 at most
select json_strip_nulls(json_build_object(
    'name', w.name, 'kind', p.kind, 'host', w.host, 'status', l.status, 'subsystems', w.subsystems, 'slots', w.slots,
    'capabilities', p.capabilities, 'question', p.question, 'answer', p.answer,
    'lesson', (select lesson from gaia.preference where worker = w.id and starts is null),
    'zone', (select min(zone) from gaia.preference where worker = w.id),
    'hours', array(
        select json_build_object('lesson', lesson, 'from', to_char(starts, 'HH24:MI'), 'to', to_char(ends, 'HH24:MI'))
        from gaia.preference where worker = w.id and starts is not null order by starts),
    'busy_for_ms', case when p.busy_until > now() then (extract(epoch from p.busy_until - now()) * 1000)::int8 end,
    'lease_ms', (extract(epoch from w.lease_until - now()) * 1000)::int8,
    'jobs', array(
        select json_build_object(
            'id', c.subsystem || '/' || c.key, 'title', t.title, 'lesson', t.lesson, 'paths', c.paths, 'attempt', j.attempt,
            'running_ms', (extract(epoch from now() - j.claimed_at) * 1000)::int8,
            'fraction', j.progress -> 'fraction', 'note', j.progress -> 'note')
        from gaia.pull_claim c
        cross join lateral (select * from gaia.job where subsystem = c.subsystem and key = c.key offset 0) j
        left join gaia.task t on c.subsystem = 'session' and t.key = c.key
        where c.worker = w.id and c.epoch = w.epoch and (c.subsystem = 'session' or not $2)
        order by j.claimed_at)))::text
from gaia.live_pull_worker l
cross join lateral (select * from gaia.worker where id = l.id offset 0) w
cross join lateral (select * from gaia.pull_worker where worker = l.id offset 0) p
where l.name = coalesce($1::text, l.name) and ('session' = any (l.subsystems) or not $2)
order by w.name
limit $3
