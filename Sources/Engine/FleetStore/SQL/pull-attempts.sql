-- The attempts among these that the epoch still owns, with what is needed to decide about a retry and to publish events.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens
select j.key, j.type, j.token, j.attempt, j.attempts_max, j.backoff, j.repeatable, j.correlation_id, j.subject, j.traceparent,
    (extract(epoch from now() - coalesce(j.replayed_at, j.due_at, j.created_at)) * 1000)::int8 as age_ms,
    (extract(epoch from now() - j.claimed_at) * 1000)::int8 as ran_ms, w.name as worker,
    not j.repeatable and gaia.may_have_ended(j.token) as may_have_run,
    (select x.reason from gaia.cancellation x where x.subsystem = j.subsystem and x.key = j.key) as cancel_reason
from unnest($3::text[], $4::text[], $5::int8[]) as n (subsystem, key, token)
cross join lateral (select * from gaia.job where subsystem = n.subsystem and key = n.key offset 0) j
join gaia.worker w on w.id = $1 and w.epoch = $2 and w.state <> 'gone'
where j.state = 'running' and j.token = n.token and j.worker = $1 and j.epoch = $2
