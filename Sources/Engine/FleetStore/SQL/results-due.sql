-- Jobs that have ended and whose stored result must be published, oldest first, each with everybody who waits for it. A row that an
-- open transaction holds is skipped, because results-published.sql could not delete it. A row without a job has no type.
-- $1 term, $2 at most
with due as materialized (
    select subsystem, key, due_at
    from gaia.scheduled_job
    where reason = 'answer' and due_at <= now() and exists (select from gaia.leader where term = $1)
    order by due_at
    limit $2
    for share skip locked
)
select a.subsystem, a.key, a.due_at, j.type, j.state, j.attempt, j.finished_at, j.output,
    ((j.errors -> -1) - array['at', 'lost'])::text as error, j.correlation_id, j.subject, j.traceparent,
    (extract(epoch from now() - j.finished_at) * 1000)::int8 as age_ms,
    -- If a pull worker's attempt ended the job, its events were published then.
    not exists (
        select from gaia.pull_receipt r where r.key = a.key and r.subsystem = a.subsystem and r.token = j.token) as has_events,
    coalesce(w.queues, '{}') as reply_queues, coalesce(w.ids, '{}') as reply_ids
from due a
left join lateral (
    select * from gaia.job where subsystem = a.subsystem and key = a.key and finished_at is not null offset 0
) j on true
cross join lateral (
    select array_agg(reply_to) as queues, array_agg(correlation_id) as ids
    from (
        select j.reply_to, coalesce(j.correlation_id, a.key) as correlation_id where j.reply_to is not null
        union
        select reply_to, correlation_id from gaia.waiter where subsystem = a.subsystem and key = a.key
    ) everybody
) w
order by a.due_at
