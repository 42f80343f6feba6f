-- Cancels jobs that wait although they were cancelled. The request came before the job was stored, or while an attempt was ending.
-- The next claim would find it, but during a pause there is none.
-- $1 term, $2 the age of the oldest request in ms, $3 at most
with waiting as materialized (
    select c.subsystem, c.key, c.reason, j.state
    from gaia.cancellation c
    cross join lateral (
        select j.state from gaia.job j
        where j.subsystem = c.subsystem and j.key = c.key
          and (j.state in ('scheduled', 'queued', 'retrying')
            -- Its worker was lost, and it is held.
            or j.state = 'running'
              and not exists (select from gaia.worker w where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone')
              and exists (select from gaia.scheduled_job h where h.subsystem = j.subsystem and h.key = j.key and h.reason || '' = 'held'))
          and exists (select from gaia.pause p where p.scope in ('*', j.subsystem, j.type))
        for no key update skip locked
    ) j
    where c.requested_at > now() - $2::int8 * interval '1 millisecond'
      and exists (select from gaia.pause) and exists (select from gaia.leader where term = $1)
    limit $3
), lost as (
    -- For a running job, gaia.cancel would only ask its worker.
    update gaia.job j set state = 'queued'
    from waiting w
    where j.subsystem = w.subsystem and j.key = w.key and w.state = 'running'
    returning 1
)
select gaia.cancel(subsystem, key, reason) as answer from waiting where (select count(*) from lost) >= 0 order by subsystem, key
