-- The broker has confirmed these messages. Deletes their scheduled rows, except rows that have a new time by now. It waits for no
-- lock. A locked job keeps its state, and a worker can still claim it. A locked scheduled row stays and is published again.
-- $1 term; $2 subsystems, $3 keys, $4 due times
with published as materialized (
    select * from unnest($2::text[], $3::text[], $4::timestamptz[]) as p (subsystem, key, due_at)
    where exists (select from gaia.leader where term = $1)
), locked as materialized (
    select p.* from published p
    cross join lateral (
        select from gaia.job j
        where j.subsystem = p.subsystem and j.key = p.key
          -- It was due when it was published, even if the clock has gone back since.
          and (j.state in ('queued', 'running') or j.state in ('scheduled', 'retrying') and j.not_before <= greatest(now(), p.due_at))
          -- Not a new job that has taken the key of the published one.
          and j.payload_hash is not null
          -- Not a job that a worker has just claimed.
          and not (j.state = 'running' and gaia.lock_lives(j.worker, j.epoch, null))
        for no key update skip locked
    ) j
), queued as (
    update gaia.job j
    set state = case j.state when 'running' then 'running' else 'queued' end, not_before = null, message_seen_at = now(),
        due_at = coalesce(j.due_at, case when j.claimed_at is null then j.not_before end)
    from locked p
    where j.subsystem = p.subsystem and j.key = p.key
), obsolete as materialized (
    select p.* from published p
    cross join lateral (
        select from gaia.scheduled_job where subsystem = p.subsystem and key = p.key and due_at + interval '0' = p.due_at
        for update skip locked
    ) a
), done as (
    delete from gaia.scheduled_job a using obsolete p where a.subsystem = p.subsystem and a.key = p.key
    returning 1
)
select count(*) as done from done
