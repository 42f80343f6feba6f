-- What the stored jobs tell about their types and about the code that they were meant for.

-- name: jobOrigin :optional
-- Tells a worker that cannot decode a stored job whether the job can be from before its code. Equal schemas and releases do not prove
-- that the code is the same. There is no row if the ledger has no open job with this key and payload.
with others as materialized (
    select id, release, version, coalesce(gone_at, lease_until) as until, state = 'gone' or lease_until <= now() as is_gone
    from gaia.worker where id <> @worker::int8 and mode = 'push'
      and @subsystem::text = any (subsystems) and types ->> @type::text is not null
)
select (job.claimed_at > coalesce(job.retried_at, '-infinity')
        -- The row of the earlier worker can be deleted before a long delay ends.
        or job.created_at < own.started_at and (is_delayed or exists (select from others where others.id < own.id))
        or exists (
            select from others
            where until >= job.created_at and (others.id < own.id or is_delayed)
              and (is_gone or (others.release, others.version) is distinct from (own.release, own.version)))
    ) is true as is_earlier,
    (is_delayed and exists (select from others where others.id < own.id and not is_gone)) is true as has_older_worker
from gaia.job, gaia.worker own,
    lateral (select coalesce(job.due_at, job.not_before) > job.created_at + interval '0.5 seconds' as is_delayed) delay
where job.subsystem = @subsystem::text and job.key = @key::text and job.type = @type::text and job.finished_at is null
  and job.payload = any (@payloads::text[]) and own.id = @worker::int8;

-- name: typeIsInUse :one
-- Whether the ledger shows that jobs of a type wait or will come: it has such a job, a schedule, or a live worker with the handler.
select exists (select from gaia.worker where state <> 'gone' and lease_until > now() and types ->> @type::text is not null)
    or gaia.has_future_jobs(@type::text)
    or exists (
        select from gaia.job_batch batch, unnest(batch.keys) listed (key), gaia.job_by_key(batch.subsystem, listed.key) job
        where batch.type = @type::text and job.type = @type::text and (finished_at is null or state = 'indeterminate')
    ) as is_in_use;
