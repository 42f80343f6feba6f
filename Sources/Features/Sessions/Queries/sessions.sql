-- Live sessions and other pull workers, for operators and for other sessions.

-- name: sessionList :many
-- null: @name, @subsystem
-- Live pull workers with their jobs, each as a `SessionRecord`.
-- With @subsystem, it has only the workers and jobs of that subsystem.
select json_strip_nulls(json_build_object(
    'name', name, 'kind', profile -> 'kind', 'host', host, 'subsystems', subsystems, 'slots', slots,
    'status', case when status <> 'draining' and id in (select worker from gaia.waiting_claims()) then 'waiting' else status end,
    'capabilities', coalesce(profile -> 'capabilities', '[]'), 'lesson', profile -> 'lesson',
    'zone', case when profile -> 'hours' <> '[]' then coalesce(profile ->> 'zone', 'UTC') end,
    'hours', array(select hours from jsonb_array_elements(profile -> 'hours') hours order by hours ->> 'from'),
    'busy_for_ms', case when busy_until > now() then gaia.to_ms(busy_until - now()) end,
    'lease_ms', gaia.to_ms(lease_until - now()),
    'jobs', array(
        select json_build_object(
            'id', subsystem || '/' || key, 'title', details -> 'title', 'lesson', details -> 'lesson',
            'paths', coalesce(details -> 'paths', '[]'), 'attempt', attempt, 'running_ms', gaia.to_ms(now() - claimed_at),
            'fraction', progress -> 'fraction', 'note', progress -> 'note')
        from gaia.pull_claims_of(live.id, live.epoch),
            lateral (select case subsystem when 'session' then gaia.task_details(key) end as details offset 0) task
        where subsystem = coalesce(@subsystem::text, subsystem)
        order by taken_at, turn)))::text
from gaia.live_pull_worker live
where name = coalesce(@name::text, name) and coalesce(@subsystem::text = any (subsystems), true)
order by name
limit @limit;
