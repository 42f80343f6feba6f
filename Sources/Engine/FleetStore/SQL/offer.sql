-- Stores and offers delivered jobs of pull subsystems: see gaia.offer_job.
-- $1 to $14 as in hold.sql, $15 tasks
select a.position, gaia.offer_job(
    a.subsystem, a.key, a.type, a.payload, a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, a.attempts_max,
    a.deadline_ms, a.backoff, a.urgent, a.task::jsonb) as verdict
from unnest(
    $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
    $10::int4[], $11::int8[], $12::bool[], $13::text[], $14::bool[], $15::text[]
) with ordinality as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
    deadline_ms, repeatable, backoff, urgent, task, position)
order by a.subsystem, a.key
