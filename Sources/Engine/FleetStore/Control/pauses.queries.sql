-- How operators pause types and subsystems, and how their jobs are held meanwhile.

-- name: pause
-- $1 scope, $2 reason
with paused as (
    insert into gaia.pause (scope, reason) values ($1, $2)
    on conflict (scope) do nothing
    returning scope
)
select (select count(*) from paused) as paused, pg_notify('gaia_control', '')::text as notified;

-- name: resume
-- $1 scope
with resumed as (
    delete from gaia.pause where scope = $1
    returning scope
)
select (select count(*) from resumed) as resumed, pg_notify('gaia_control', '')::text as notified_workers,
    pg_notify('gaia_scheduled_job', '')::text as notified_leader;

-- name: pauseList
select scope, reason, since from gaia.pause order by scope;

-- name: pauseSearched
-- Returns the given subsystems that are paused and have a cancelled job. A request counts if it was made during the pause, or
-- if it was made earlier and its job has not arrived yet. Any queue can have jobs of a run that was cancelled during the pause.
-- $1 subsystems, $2 the age of the oldest request in ms
select distinct s.name
from unnest($1::text[]) as s (name)
join gaia.pause p on p.scope in ('*', s.name)
where exists (
    select from gaia.cancellation c
    where c.subsystem = s.name and c.requested_at > now() - $2::int8 * interval '1 millisecond'
      and (c.requested_at >= p.since or not exists (select from gaia.job j where j.subsystem = c.subsystem and j.key = c.key)))
  or exists (
    select from gaia.run_cancellation r where r.requested_at >= greatest(p.since, now() - $2::int8 * interval '1 millisecond'));

-- name: holdFinish
-- Follows `SQL.hold` in its transaction. The reply queue of a repeat becomes a waiter, since its delivery is acknowledged. A job that
-- was cancelled before it arrived ends now, and not when it is resumed.
-- $1 subsystems, $2 keys, $3 reply-tos, $4 correlation ids
with held as materialized (
    select a.*, (a.reply_to, coalesce(a.correlation_id, a.key))
        is distinct from (j.reply_to, coalesce(j.correlation_id, j.key)) as is_repeat
    from unnest($1::text[], $2::text[], $3::text[], $4::text[]) as a (subsystem, key, reply_to, correlation_id)
    cross join lateral (
        -- Only the rows that `SQL.hold` has just written, and so has locked.
        select * from gaia.job
        where subsystem = a.subsystem and key = a.key and xmin = pg_current_xact_id_if_assigned()::xid offset 0
    ) j
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply_to, coalesce(correlation_id, key) from held where is_repeat and reply_to is not null
    order by subsystem, key
    on conflict do nothing
)
select gaia.cancel(h.subsystem, h.key, c.reason, false) as answer
from held h
join gaia.cancellation c on c.subsystem = h.subsystem and c.key = h.key
order by h.subsystem, h.key;

-- name: releaseHeld
-- Makes held jobs due if neither their type, their subsystem nor the fleet is paused any more. Locked jobs are left to the next
-- round.
-- $1 term, $2 at most
with recursive held_type (name) as (
    -- One index lookup for each type that has held jobs.
    select min(type) from gaia.scheduled_job where reason = 'held'
    union all
    select (select min(type) from gaia.scheduled_job where reason = 'held' and type > name) from held_type where name is not null
), resumed as materialized (
    select name from held_type
    where not exists (select from gaia.pause where scope in ('*', split_part(name, '.', 1), name))
      and exists (select from gaia.leader where term = $1)
), free as materialized (
    select free.* from resumed, lateral (
        select job.subsystem, job.key
        from gaia.scheduled_job held join gaia.job using (subsystem, key)
        where held.reason = 'held' and held.type = resumed.name
        for no key update of job, held skip locked
    ) free
    limit $2
), released as (
    update gaia.job j
    set waits_for = null, not_before = case when j.state in ('scheduled', 'retrying') then now() end
    from (select * from free order by subsystem, key) f
    where j.subsystem = f.subsystem and j.key = f.key
    returning j.subsystem, j.key
), scheduled as (
    update gaia.scheduled_job a
    set due_at = now(), reason = 'scheduled'
    from (select * from released order by subsystem, key) r
    -- Keeps the planner from reading the whole index of held rows for each job.
    where a.subsystem = r.subsystem and a.key = r.key and a.reason || '' = 'held'
    returning 1
)
select from scheduled;
