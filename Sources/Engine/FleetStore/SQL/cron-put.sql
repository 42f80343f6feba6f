-- Adds or changes a schedule. Its due ticks stay unless its times change. A pause stays unless the leader made it because of a fault.
-- $1 name, $2 expression, $3 zone, $4 type, $5 payload, $6 catch up, $7 overlap, $8 first tick in local time, $9 whether the schedule
-- is hourly, $10 whether its times change, $11 reply-to, $12 correlation id, $13 subject, $14 attempts at most, $15 deadline in ms,
-- $16 backoff, $17 urgent
insert into gaia.cron as c (
    name, expression, zone, type, payload, catch_up, overlap, next_at, reply_to, correlation_id, subject, attempts_max, deadline,
    backoff, urgent)
values (
    $1, $2, $3, $4, $5, $6, $7, gaia.cron_moment(now(), $3, $8::text::timestamp, $9), $11, $12, $13, $14,
    $15::int8 * interval '1 millisecond', $16, $17)
on conflict (name) do update
set expression = excluded.expression, zone = excluded.zone, type = excluded.type, payload = excluded.payload,
    catch_up = excluded.catch_up, overlap = excluded.overlap, reply_to = excluded.reply_to,
    correlation_id = excluded.correlation_id, subject = excluded.subject, attempts_max = excluded.attempts_max,
    deadline = excluded.deadline, backoff = excluded.backoff, urgent = excluded.urgent,
    next_at = case when $10 then excluded.next_at else c.next_at end,
    waits_for = case when not $10 and excluded.overlap = 'wait' then c.waits_for end,
    retry_at = null,
    paused = c.paused and c.fault is null,
    last_pause = case when c.fault is null then c.last_pause end,
    fault = null
returning next_at, paused
