-- How the leader publishes the jobs that are due, and discards those that have expired.

-- name: normalise :many
-- null: @payloads[], @codes[], @flaws[], payload
-- Stores the canonical payloads of jobs that were enqueued from SQL. If the leader passes an error code for a job, the job is invalid: we
-- discard it unless it has ended meanwhile, and return it without a payload. We skip locked jobs until the leader's next round.
select subsystem, key, payload from gaia.normalise_jobs(@subsystems, @keys, @payloads, @codes, @flaws)
where exists (select from gaia.leader where term = @term);

-- name: postpone :count
-- null: @key
-- Postpones the due jobs of a subsystem whose queue is full, so that they do not hold up the jobs of other subsystems.
-- We skip locked rows until the leader's next round.
-- @key: one job, or null for all due jobs.
with named as (
    select key from gaia.scheduled_job
    where subsystem = @subsystem and key = @key::text and due_at + interval '0' <= now() and reason <> 'answer'
    for update skip locked
), due as (
    select key from gaia.scheduled_job
    where @key is null and subsystem = @subsystem and due_at <= now() and reason <> 'answer'
    order by due_at
    limit @limit
    for update skip locked
)
update gaia.scheduled_job
set due_at = now() + make_interval(secs => @seconds)
where key = any (array(select key from named union all select key from due)) and subsystem = @subsystem
  and exists (select from gaia.leader where term = @term);

-- name: due :many
-- null: type, payload, options, producer, needs_normalising, bytes
-- Returns the scheduled jobs that are due, oldest first. That includes rows whose job is missing, or they would stay due for ever. We skip
-- jobs that another transaction has locked: an application can hold such locks for long, and those jobs would fill every batch.
-- @payload_bytes_max: of a longer payload from SQL we return only the beginning.
-- A normalised job that goes to the backlog needs no message, so we return it with an empty payload and without options.
-- @is_backlog_only: returns only the jobs that go to the backlog, and so need no broker.
with modes as materialized (
    select array(select name from gaia.subsystem where gaia.picks_all_jobs(name)) as backlogged
), due as materialized (
    select subsystem, key, due_at, reason, is_for_backlog
    from gaia.scheduled_job scheduled, lateral (
        select scheduled.subsystem = any ((select backlogged from modes)::text[])
            or not exists (select from gaia.job_by_key(scheduled.subsystem, scheduled.key) where is_plain)
                and (select needs_pick from gaia.route_of(scheduled.subsystem, scheduled.key))
            -- A worker can take a due retry from the backlog and finish it before we look. A message would publish the result again.
            or reason = 'retry' and exists (
                select from gaia.job_by_key(scheduled.subsystem, scheduled.key) job
                where finished_at is not null and claimed_at >= scheduled.due_at)
            as is_for_backlog
        offset 0) route
    where due_at <= now() and reason <> 'answer' and (is_for_backlog or not @is_backlog_only::bool)
      and (exists (select from gaia.job where subsystem = scheduled.subsystem and key = scheduled.key for no key update skip locked)
        or not exists (select from gaia.job_by_key(scheduled.subsystem, scheduled.key)))
      -- Skip a row that has changed since this statement began. The lock would give us its new version, but we would still read the old
      -- version of its job. The leader's next round gets the row.
      and due_at = (select due_at from gaia.scheduled_job where subsystem = scheduled.subsystem and key = scheduled.key)
    order by due_at
    limit @limit
    for update of scheduled skip locked
)
select due.subsystem, due.key, due.due_at, due.reason, job.type,
    case when job.is_normalised then case when due.is_for_backlog then '' else job.payload end
        when gaia.payload_size(job.payload, @payload_bytes_max::int8) > @payload_bytes_max::int8 then left(job.payload, 200)
        else job.payload end as payload,
    case when not (job.is_normalised and due.is_for_backlog) then gaia.delivered_part(gaia.options_of(job))::text end as options,
    -- After a restore, this message can store the job again. It must not become the job of a trusted sender then.
    case when starts_with(job.producer, 'cron ') then job.producer else coalesce(job.sender, job.producer) end as producer,
    not job.is_normalised as needs_normalising,
    case when job.is_normalised then octet_length(job.payload)
        else gaia.payload_size(job.payload, @payload_bytes_max::int8) end as bytes, due.is_for_backlog
from due left join gaia.job_by_key(due.subsystem, due.key) job on true
order by due.due_at;

-- name: nextDue :one
-- null: wait_ms
-- Returns how long the leader can sleep before it looks for due jobs again, or null if none is scheduled. If the leader has just skipped
-- due jobs, they are locked, and nothing tells us when a lock ends. So it sleeps for as long as the newest of them has been due. That
-- doubles the pause with each try.
select gaia.to_ms(least(
    (select min(due_at) - now() from gaia.scheduled_job where reason <> 'answer' and due_at > now() and due_at < 'infinity'),
    (select case when @has_skipped then now() - max(due_at) when max(due_at) is not null then interval '0' end
     from gaia.scheduled_job where reason <> 'answer' and due_at <= now())
)) as wait_ms;

-- name: staged :one
-- Makes jobs 'queued' once the broker has confirmed their messages, and deletes their scheduled rows unless the due time has changed.
-- A locked job keeps its state, but a worker can still claim it. A locked scheduled row stays, so the leader publishes its job again.
with published as materialized (
    select * from unnest(@subsystems::text[], @keys::text[], @due_ats::timestamptz[]) as given (subsystem, key, due_at)
    where exists (select from gaia.leader where term = @term)
), startable as materialized (
    select published.* from published, lateral (
        select from gaia.job
        where subsystem = published.subsystem and key = published.key
          and (gaia.is_takeable(job)
            -- Also accept a job that was due when we published it, if the clock has gone back since.
            or not_before <= published.due_at and finished_at is null and is_normalised)
        for no key update skip locked) locked
), queued as materialized (
    select gaia.queue_jobs(array_agg(subsystem), array_agg(key), has_message => true) from startable
), obsolete as materialized (
    select row_id from published, lateral (
        select ctid as row_id from gaia.scheduled_job
        where subsystem = published.subsystem and key = published.key and due_at + interval '0' = published.due_at
        for update skip locked) locked
), done as (
    delete from gaia.scheduled_job where ctid = any (array(select row_id from obsolete)) returning 1
)
select (select count(*) from done) as done from queued;

-- name: expireJobs :optional
-- Discards the jobs whose expiry or deadline has passed. Returns no row if the leader's term has ended.
select gaia.expire_jobs(@limit::int4) from gaia.leader where term = @term;

-- name: postponeRechecks :count
-- Postpones 'recheck' rows that are nearly due, if their jobs still run on a live worker. Publishing such a job again would be useless.
-- @recheck_ms: the time until the next recheck.
update gaia.scheduled_job set due_at = now() + gaia.from_ms(@recheck_ms::int8)
where ctid = any (array(
    select recheck.* from gaia.rechecked_epoch owner, lateral (
        select ctid from gaia.scheduled_job recheck
        where worker = owner.worker and epoch = owner.epoch and reason = 'recheck'
          and due_at > now() and due_at < now() + gaia.from_ms(@recheck_ms::int8 / 3)
          and exists (
            select from gaia.job_by_key(recheck.subsystem, recheck.key) job
            where (job.state, job.worker, job.epoch) = ('running', owner.worker, owner.epoch))
        order by due_at for update skip locked) recheck
    where gaia.epoch_lives(owner.worker, owner.epoch) and exists (select from gaia.leader where term = @term)));

-- name: orphaned :count
-- Finds the 'recheck' rows of jobs whose worker's epoch has ended, and makes them due, so that the leader publishes those jobs again. It
-- runs in every round of the leader, because such a row can be added just after the epoch ends. Locked rows wait for the next round.
update gaia.scheduled_job set due_at = now()
where ctid = any (array(
    select recheck.* from gaia.rechecked_epoch owner, lateral (
        select ctid from gaia.scheduled_job where worker = owner.worker and epoch = owner.epoch and due_at > now() and reason = 'recheck'
        order by due_at for update skip locked) recheck
    where not gaia.epoch_lives(owner.worker, owner.epoch) and exists (select from gaia.leader where term = @term)));

-- name: stageInBacklog :optional
-- Moves due jobs into the backlog. Returns no row if the leader's term has ended.
-- @recheck_ms: when to look again at a job that is still running.
select gaia.stage_for_pick(@subsystem, @keys, @due_ats, gaia.from_ms(@recheck_ms::int8)) from gaia.leader where term = @term;

-- name: settleEnded :count
-- Removes jobs from the backlog that have ended while no worker had them. A failed job that must block its group keeps its row.
select gaia.settle_unpicked(@subsystem, @keys)::text from gaia.leader where term = @term;
