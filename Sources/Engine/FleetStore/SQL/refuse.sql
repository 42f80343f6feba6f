-- No worker can run a message: its payload is invalid, or no worker has a handler for its type. If the message belongs to a
-- stored job that the dispatcher published, this discards the job; otherwise it would stay queued forever. Jobs that another
-- claim owns or that are not due are not changed, and neither is a different job with the same key.
-- $1 subsystem, $2 key, $3 type, $4 the payload as received and as it would be stored (null if it was too large to be read),
-- $5 its bytes, $6 reply-to, $7 correlation id, $8 the error as JSON
with seen as materialized (
    select j.*, case
            when j.state in ('scheduled', 'retrying') and j.not_before > now() then 'waiting'
            when j.state = 'running' and exists (
                select from gaia.worker w where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone')
            then 'running'
            else 'ours'
        end as verdict
    from gaia.job j
    where j.subsystem = $1 and j.key = $2 and j.type = $3
      and (j.payload = any ($4::text[]) or $4::text[] is null and octet_length(j.payload) = $5::int8)
    for no key update
), scheduled as (
    -- It may have been published just before the database's clock went back. With a new time the row is not deleted, and the job
    -- is published again.
    update gaia.scheduled_job a
    set due_at = a.due_at + interval '1 microsecond'
    from seen s
    where s.verdict = 'waiting' and a.subsystem = s.subsystem and a.key = s.key
), ended as (
    update gaia.job j
    set state = 'discarded', token = j.token + 1, not_before = null, finished_at = now(),
        payload_hash = sha256(convert_to(j.payload, 'UTF8')),
        errors = gaia.with_error(j.errors, $8::jsonb || jsonb_build_object('attempt', j.attempt, 'at', gaia.time_text(now())))
    from seen s
    where j.subsystem = s.subsystem and j.key = s.key and s.verdict = 'ours'
      and s.state not in ('succeeded', 'discarded', 'cancelled', 'indeterminate')
    returning j.state, j.finished_at, j.errors
), noted as (
    -- The job's own reply queue, since the message may be a repeat with another one.
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select $1, $2, reply_to, coalesce(correlation_id, key)
    from seen
    where verdict = 'ours' and reply_to is not null
      and (reply_to, coalesce(correlation_id, key)) is distinct from ($6::text, coalesce($7::text, $2::text))
    on conflict do nothing
)
select coalesce(e.state, s.state) as state, s.attempt, coalesce(e.finished_at, s.finished_at) as finished_at, s.output,
    ((coalesce(e.errors, s.errors) -> -1) - array['at', 'lost'])::text as error, e.state is not null as is_new
from seen s
left join ended e on true
where s.verdict = 'ours'
