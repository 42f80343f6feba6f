-- Scheduled jobs that are due, oldest first. Reads gaia.scheduled_job by its index, then the jobs by their keys. With one join,
-- PostgreSQL would read all due jobs for each batch, because it made the plan while both tables were small. A scheduled row
-- without a job is returned too, or it would stay due forever. Jobs that another transaction has locked are left out: an
-- application can keep them locked for long, and they would fill every batch.
-- $1 at most; $2 the payload limit in bytes: of a longer payload from SQL only the beginning is read
with scheduled as materialized (
    select subsystem, key, due_at, reason
    from gaia.scheduled_job a
    where due_at <= now() and reason <> 'answer'
      and (exists (select from gaia.job j where j.subsystem = a.subsystem and j.key = a.key for no key update skip locked)
        or not exists (select from gaia.job j where j.subsystem = a.subsystem and j.key = a.key offset 0))
      -- The locks end with this statement, so its commit need not wait for the disk.
      and (select set_config('synchronous_commit', 'off', true)) is not null
    order by due_at
    limit $1
    for update of a skip locked
)
select a.subsystem, a.key, a.due_at, a.reason, j.type,
    case when j.needs_normalising and octet_length(j.payload) > $2::int8 then left(j.payload, 200) else j.payload end as payload,
    j.reply_to, j.correlation_id, j.subject, j.traceparent, j.producer, j.backoff, j.urgent, j.needs_normalising,
    octet_length(j.payload)::int8 as bytes
from scheduled a
left join lateral (
    select *, payload_hash is null as needs_normalising
    from gaia.job where subsystem = a.subsystem and key = a.key
    offset 0
) j on true
order by a.due_at
