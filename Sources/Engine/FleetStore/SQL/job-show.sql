-- All columns of one job. $1 subsystem or null for any, $2 key
select j.subsystem, j.key, j.type, j.state, j.attempt, j.attempts_max, j.token, j.worker, w.name as worker_name,
    j.payload, j.reply_to, j.correlation_id, j.subject, j.producer, j.created_at,
    -- A job that waits for other jobs, or for the end of a pause, has no such time yet.
    case when not exists (select from gaia.scheduled_job h where h.subsystem = j.subsystem and h.key = j.key and h.reason = 'held')
        then nullif(j.not_before, gaia.never()) end as not_before, j.deadline_at,
    j.claimed_at, j.finished_at, j.output, j.errors::text as errors,
    j.progress::text as progress, j.crashes, j.backoff, j.urgent, j.traceparent,
    gaia.wait_of(j.subsystem, j.key, j.not_before) as wait
from (select $1::text as name union all select name from gaia.job_subsystem where $1::text is null) s
cross join lateral (select * from gaia.job where subsystem = s.name and key = $2 offset 0) j
left join gaia.worker w on w.id = j.worker
order by j.subsystem
limit 20
