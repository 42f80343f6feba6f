-- A worker that was cut off returned these messages and does not know whether it had claimed their jobs. Frees the jobs that it
-- owns, and makes repeats that wait for them due.
-- $1 subsystems, $2 keys, $3 tokens from owned.sql
with named as (
    select * from unnest($1::text[], $2::text[], $3::int8[]) as n (subsystem, key, token) order by subsystem, key
), freed as (
    update gaia.job j
    set state = 'queued', attempt = j.attempt - 1,
        -- If this claim started the deadline, the next one starts it again.
        deadline_at = nullif(j.deadline_at, j.claimed_at + j.deadline)
    from named n
    where j.subsystem = n.subsystem and j.key = n.key and j.state = 'running' and j.token = n.token
    returning j.subsystem, j.key
)
update gaia.scheduled_job a
set due_at = now()
from (select * from freed order by subsystem, key) f
where a.subsystem = f.subsystem and a.key = f.key and a.reason = 'recheck'
returning a.key
