-- How the result of a job is published, and who gets it.

-- name: readBack
-- The answer to a commit was lost. Returns the completions that took effect: their jobs still have this claim, but no longer run.
-- $1 subsystems, $2 keys, $3 tokens, $4 workers, $5 epochs
select job.subsystem, job.key, job.state, job.attempt, job.finished_at
from unnest($1::text[], $2::text[], $3::int8[], $4::int8[], $5::int4[]) as claim (subsystem, key, token, worker, epoch),
    gaia.job_by_key(claim.subsystem, claim.key) job
where (job.token, job.worker, job.epoch) = (claim.token, claim.worker, claim.epoch) and job.state <> 'running';

-- name: waiters
-- The waiters and the rechecks of the jobs with these keys, in any subsystem. This runs in the completion's transaction, but with a new
-- snapshot. So it sees every repeat that was parked before. A recheck is returned without a reply queue. It may stand in for the only
-- delivery that is left, so `SQL.answered` deletes it only after the result was published.
-- $1 keys
select subsystem, key, reply_to, correlation_id from gaia.waiter where key = any ($1::text[])
union all
select subsystem, key, null, '' from gaia.scheduled_job where key = any ($1::text[]) and reason = 'recheck';

-- name: answered
-- The broker has confirmed the results for these waiters. Deletes the waiters and the rechecks of their jobs. Locked rows are skipped, so
-- no order of locks is needed: a locked waiter is being deleted anyway, and a locked recheck at worst repeats the result.
-- Do not lock the jobs `for key share` here: see "The order of locks" in docs/architecture.md.
-- $1 subsystems, $2 keys, $3 reply-to, $4 correlation ids
with answered as materialized (
    select * from unnest($1::text[], $2::text[], $3::text[], $4::text[]) as given (subsystem, key, reply_to, correlation_id)
    -- If an operator has retried the job meanwhile, its rows are for the new attempt.
    where not gaia.is_unfinished(subsystem, key)
), rechecks as (
    delete from gaia.scheduled_job
    where ctid = any (array(
        select locked.* from answered, lateral (
            select ctid from gaia.scheduled_job where subsystem = answered.subsystem and key = answered.key and reason = 'recheck'
            for update skip locked) locked))
)
delete from gaia.waiter
where ctid = any (array(
    select locked.* from answered, lateral (
        select ctid from gaia.waiter
        where (subsystem, key, reply_to, correlation_id) = (answered.subsystem, answered.key, answered.reply_to, answered.correlation_id)
        for update skip locked) locked));

-- name: wait
-- Adds a waiter for the end of a job. The job's row is locked meanwhile, so either the job's completion sees the waiter, or this
-- statement sees the completion. No row: there is no such job.
-- $1 subsystem, $2 key, $3 reply-to, $4 correlation id
with seen as (
    select state from gaia.job where subsystem = $1 and key = $2 for share
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select $1, $2, $3, $4
    where not exists (select from seen where state in ('succeeded', 'discarded', 'cancelled', 'indeterminate'))
    on conflict do nothing
)
select state from seen;

-- name: unwait
-- Removes a waiter.
-- $1 subsystem, $2 key, $3 reply-to, $4 correlation id
delete from gaia.waiter where subsystem = $1 and key = $2 and reply_to = $3 and correlation_id = $4;

-- name: publishResults
-- A worker that was cut off returned these messages, and its requests may have ended their jobs. The next worker would publish the
-- results, but the broker can lose the messages first. So this has the leader publish the results of the jobs that have ended.
-- $1 subsystems, $2 keys
select gaia.publish_now(returned.subsystem, returned.key)::text
from (select * from unnest($1::text[], $2::text[]) as given (subsystem, key) order by subsystem, key) returned, lateral (
    select from gaia.job where subsystem = returned.subsystem and key = returned.key and finished_at is not null for no key update) ended;

-- name: resultsDue
-- Jobs that have ended and whose stored result must be published, oldest first, each with everybody who waits for it. A row that an
-- open transaction holds is skipped, because `SQL.resultsPublished` could not delete it. A row without a job has no type.
-- $1 term, $2 at most
with due as materialized (
    select subsystem, key, due_at
    from gaia.scheduled_job scheduled
    where reason = 'answer' and due_at <= now() and exists (select from gaia.leader where term = $1)
      -- The lock returns the newest version of a row, but its job is read as of the start of this statement. So a row that has changed
      -- since then is left out: it would get the job's old result.
      and due_at = (select due_at from gaia.scheduled_job where subsystem = scheduled.subsystem and key = scheduled.key)
    order by due_at
    limit $2
    for share skip locked
)
select due.subsystem, due.key, due.due_at, job.type, job.state, job.attempt, job.finished_at, job.output,
    gaia.result_error(job.errors)::text as error, job.correlation_id, job.subject, job.traceparent,
    gaia.to_ms(now() - job.finished_at) as age_ms,
    -- A 'taken' row of the backlog counts too: its worker may be settling it right now, without having seen the end of the job.
    exists (select from gaia.backlog_by_key(due.subsystem, due.key)) as is_in_backlog,
    coalesce(replies.queues, '{}') as reply_queues, coalesce(replies.ids, '{}') as reply_ids
from due
left join gaia.job_by_key(due.subsystem, due.key) job on job.finished_at is not null
cross join lateral (
    select array_agg(reply_to) as queues, array_agg(correlation_id) as ids
    from (
        select job.reply_to, coalesce(job.correlation_id, due.key) as correlation_id where job.reply_to is not null
        union
        select reply_to, correlation_id from gaia.waiter where subsystem = due.subsystem and key = due.key
    ) everybody
) replies
order by due.due_at;

-- name: resultsPublished
-- Ends a round of `SQL.resultsDue`. If the broker has confirmed a result, its pause is null. Then its scheduled row and the waiters that
-- got it are deleted. The other results are due again after their pause. A row whose time has changed stays, because its job was retried.
-- Locked rows are skipped, so no order of locks is needed.
-- $1 term; $2 subsystems, $3 keys, $4 due times, $5 pauses in ms
-- One element for each reply: $6 subsystems, $7 keys, $8 reply-to, $9 correlation ids
with unchanged as materialized (
    select given.*, exists (select from gaia.job_by_key(given.subsystem, given.key) job where job.finished_at is null) as is_open
    from unnest($2::text[], $3::text[], $4::timestamptz[], $5::int8[]) as given (subsystem, key, due_at, pause_ms), lateral (
        select from gaia.scheduled_job
        where subsystem = given.subsystem and key = given.key and due_at + interval '0' = given.due_at and reason || '' = 'answer'
        for update skip locked) locked
    where exists (select from gaia.leader where term = $1)
), kept as (
    -- If somebody has changed a job by hand, it may not have ended after all. It then has no result, so it is published as a job.
    update gaia.scheduled_job
    set due_at = now() + gaia.from_ms(coalesce(pause_ms, 0)), reason = case when is_open then 'scheduled' else 'answer' end
    from unchanged
    where scheduled_job.subsystem = unchanged.subsystem and scheduled_job.key = unchanged.key and (is_open or pause_ms is not null)
), done as (
    delete from gaia.scheduled_job using unchanged
    where scheduled_job.subsystem = unchanged.subsystem and scheduled_job.key = unchanged.key and not is_open and pause_ms is null
    returning scheduled_job.subsystem, scheduled_job.key
), waiters as (
    delete from gaia.waiter
    where ctid = any (array(
        select locked.*
        from unnest($6::text[], $7::text[], $8::text[], $9::text[]) as reply (subsystem, key, reply_to, correlation_id), lateral (
            select ctid from gaia.waiter
            where (subsystem, key, reply_to, correlation_id) = (reply.subsystem, reply.key, reply.reply_to, reply.correlation_id)
              and (reply.subsystem, reply.key) in (select * from done)
            for update skip locked) locked))
)
select count(*) as done from done;
