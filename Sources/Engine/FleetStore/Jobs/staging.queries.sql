-- How the leader publishes the jobs that are due, and discards those that have expired.

-- name: normalise
-- Writes the normalised payloads of jobs from SQL. A job that cannot run as given is discarded and returned without a payload. A
-- job that has ended meanwhile, for example because it was cancelled, keeps its state. Locked jobs are left to the next round.
-- $1 subsystems, $2 keys, $3 normalised payloads, $4 error codes and $5 messages, or null; $6 term
with normalised as (
    update gaia.job
    set payload = coalesce(given.payload, job.payload),
        payload_hash = sha256(convert_to(coalesce(given.payload, job.payload), 'UTF8')),
        backoff = case when code is null then backoff end
    from (
        select * from unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[]) as given (subsystem, key, payload, code, flaw)
        cross join lateral (select from gaia.job where subsystem = given.subsystem and key = given.key for no key update skip locked) locked
    ) given
    where job.subsystem = given.subsystem and job.key = given.key
      and (payload_hash is null or code is not null and state in ('scheduled', 'queued', 'retrying'))
      and exists (select from gaia.leader where term = $6)
    returning job.subsystem, job.key, job.payload, state, code, flaw, code is not null and finished_at is null as is_refused
)
select subsystem, key, case when state <> 'discarded' and not is_refused then payload end as payload,
    -- Its scheduled row stays due. So its message is still published, and the worker that gets it publishes the result.
    case when is_refused then gaia.end_job(subsystem, key, 'discarded', gaia.new_error('permanent', code, flaw), publishes => false)::text end
from normalised;

-- name: postpone
-- A queue of this subsystem is full. Makes its due jobs due later, so that they do not hold up the jobs of other subsystems.
-- $1 term; $2 subsystem; $3 the only key, or null; $4 for how many seconds; $5 rows at most
-- Rows that are locked are read again in the next round.
with named as (
    select ctid from gaia.scheduled_job
    where subsystem = $2 and key = $3::text and due_at + interval '0' <= now() and reason <> 'answer'
    for update skip locked
), due as (
    -- By time: the primary key would lead through all jobs of the subsystem that sleep.
    select ctid from gaia.scheduled_job
    where $3 is null and subsystem || '' = $2 and due_at <= now() and reason <> 'answer'
    order by due_at
    limit $5
    for update skip locked
)
update gaia.scheduled_job
set due_at = now() + make_interval(secs => $4)
where ctid = any (array(select ctid from named union all select ctid from due)) and exists (select from gaia.leader where term = $1);

-- name: due
-- Scheduled jobs that are due, oldest first. Reads gaia.scheduled_job by its index, then the jobs by their keys. With one join,
-- PostgreSQL would read all due jobs for each batch, because it made the plan while both tables were small. A scheduled row
-- without a job is returned too, or it would stay due forever. Jobs that another transaction has locked are left out: an
-- application can keep them locked for long, and they would fill every batch.
-- $1 at most; $2 the payload limit in bytes: of a longer payload from SQL only the beginning is read; $3 whether to leave out the jobs
-- that need the broker
with modes as materialized (
    -- A feature that chooses among its jobs gets each new one as a message.
    select array(select name from gaia.subsystem where has_own_choice) as choosing,
        array(select name from gaia.subsystem where gaia.uses_backlog(name)) as backlogged
), scheduled as materialized (
    select a.subsystem, a.key, a.due_at, a.reason, way.is_for_backlog
    from gaia.scheduled_job a
    cross join lateral (
        select case when a.subsystem = any ((select choosing from modes)::text[])
            then exists (select from gaia.backlog b where b.key = a.key and b.subsystem = a.subsystem and b.state <> 'new' offset 0)
            else a.subsystem = any ((select backlogged from modes)::text[])
                or exists (select from gaia.backlog b where b.key = a.key and b.subsystem = a.subsystem offset 0)
                or exists (
                    select from gaia.job j
                    where j.subsystem = a.subsystem and j.key = a.key and (j.priority <> 0 or j.group_name is not null) offset 0)
            end as is_for_backlog
        offset 0
    ) way
    where due_at <= now() and reason <> 'answer' and (way.is_for_backlog or not $3::bool)
      and (exists (select from gaia.job j where j.subsystem = a.subsystem and j.key = a.key for no key update skip locked)
        or not exists (select from gaia.job j where j.subsystem = a.subsystem and j.key = a.key offset 0))
      -- As in `SQL.resultsDue`.
      and due_at + interval '0' = (select v.due_at from gaia.scheduled_job v where v.subsystem = a.subsystem and v.key = a.key)
      -- The locks end with this statement, so its commit need not wait for the disk.
      and (select set_config('synchronous_commit', 'off', true)) is not null
    order by due_at
    limit $1
    for update of a skip locked
)
select a.subsystem, a.key, a.due_at, a.reason, j.type,
    case when not j.needs_normalising then case when a.is_for_backlog then '' else j.payload end
        when octet_length(j.payload) > $2::int8 then left(j.payload, 200) else j.payload end as payload,
    j.reply_to, j.correlation_id, j.subject, j.traceparent, j.producer, j.backoff, j.needs_normalising,
    octet_length(j.payload)::int8 as bytes, a.is_for_backlog, j.run
from scheduled a
left join lateral (
    select *, payload_hash is null as needs_normalising
    from gaia.job where subsystem = a.subsystem and key = a.key
    offset 0
) j on true
order by a.due_at;

-- name: nextDue
-- How long until the leader should look for due jobs again; null if no job is scheduled. A due job that it has skipped is locked,
-- and nothing announces the end of a lock. So it waits for as long as that job has been due, which doubles the pause each time.
-- $1 whether the leader has just skipped the jobs that are due
select (extract(epoch from least(
    (select min(due_at) - now() from gaia.scheduled_job where reason <> 'answer' and due_at > now() and due_at < 'infinity'),
    (select case when $1 then now() - max(due_at) when max(due_at) is not null then interval '0' end
     from gaia.scheduled_job where reason <> 'answer' and due_at <= now())
)) * 1000)::int8 as wait_ms;

-- name: staged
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
          and (gaia.is_takeable(j)
            -- It was due when it was published, and the clock has gone back since. Not a new job that has taken its key.
            or j.not_before <= p.due_at and j.finished_at is null and j.payload_hash is not null)
        for no key update skip locked
    ) j
), queued as materialized (
    select gaia.queue_jobs(array_agg(subsystem), array_agg(key), has_message => true) from locked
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
select (select count(*) from done) as done from queued;

-- name: expireJobs
-- No row: the term has ended.
-- $1 term, $2 at most
select gaia.expire_jobs($2::int4) from gaia.leader where term = $1;
