-- How the result of a job is published, and who gets it.

-- name: readBack :many
-- null: finished_at
-- A worker lost the answer to its commit, and asks which completions were stored. Returns the jobs that still have the given token, worker
-- and epoch, but are no longer 'running'.
select job.subsystem, job.key, job.state, job.attempt, job.finished_at
from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @workers::int8[], @epochs::int4[])
    as claim (subsystem, key, token, worker, epoch),
    gaia.job_by_key(claim.subsystem, claim.key) job
where (job.token, job.worker, job.epoch) = (claim.token, claim.worker, claim.epoch) and job.state <> 'running';

-- name: waiters :many
-- returns: Waiter
-- null: reply_to
-- Returns the extra reply queues of the jobs with these keys, in any subsystem. It runs after the completion, in the same transaction, so
-- it sees every waiter that was added before. A job's 'recheck' row is returned too, without a queue. That row may be the only way left to
-- deliver the job again, so `SQL.answered` deletes it only after the result is published.
select subsystem, key, reply_to, correlation_id from gaia.waiter where key = any (@keys::text[])
union all
select subsystem, key, null, '' from gaia.scheduled_job where key = any (@keys::text[]) and reason = 'recheck';

-- name: answered :count
-- null: @reply_tos[]
-- Deletes these waiters, and their jobs' 'recheck' rows, once the broker has confirmed the results. We skip locked rows to avoid deadlocks.
-- That is safe: somebody else is deleting a locked waiter, and a leftover 'recheck' row at worst publishes the result twice.
-- Do not lock the jobs `for key share` here: see "The order of locks" in docs/architecture.md.
with answered as materialized (
    select * from unnest(@subsystems::text[], @keys::text[], @reply_tos::text[], @correlation_ids::text[])
        as given (subsystem, key, reply_to, correlation_id)
    -- If an operator has retried the job meanwhile, we keep its rows, because the new attempt needs them.
    where not gaia.is_unfinished(subsystem, key)
), rechecks as (
    delete from gaia.scheduled_job
    where ctid = any (array(
        select locked.* from answered, lateral (
            select ctid from gaia.scheduled_job where subsystem = answered.subsystem and key = answered.key and reason = 'recheck'
            for update skip locked) locked))
)
select gaia.delete_waiters(array_agg(subsystem), array_agg(key), array_agg(reply_to), array_agg(correlation_id))::text from answered;

-- name: wait :optional
-- null: @reply_to
-- Registers a reply queue that gets the job's result when the job ends. We lock the job, so either its completion sees the new waiter, or
-- we see the completion. Returns the job's state, or no row if there is no such job.
-- If the job is not stored yet, we note its key, so that it will not be plain. A claim that has already begun misses that note. So the
-- caller must repeat this statement until it has found the job.
with plain as materialized (
    -- We must update a plain job. Two statements that had first shared its lock would deadlock.
    select state from gaia.job where subsystem = @subsystem and key = @key and is_plain for no key update
), attached as materialized (
    select state from gaia.job where subsystem = @subsystem and key = @key and not exists (select from plain) for share
), seen as materialized (
    select state from plain union all select state from attached
), added as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select @subsystem, @key, @reply_to, @correlation_id
    where not exists (select from seen where state in ('succeeded', 'discarded', 'cancelled', 'indeterminate'))
    on conflict do nothing
), noted as (
    insert into gaia.noted_key (hash, reason) select gaia.key_hash(@subsystem, @key), 'asked' where not exists (select from seen)
    on conflict do nothing
)
select state, (
    select gaia.attach(array[@subsystem], array[@key])::text from plain where state in ('scheduled', 'queued', 'running', 'retrying')
) as _attached
from seen;

-- name: unwait :count
-- null: @reply_to
-- Removes a waiter. The last waiter of a job also removes the note that `SQL.wait` has made.
with forgotten as (
    delete from gaia.noted_key
    where hash = gaia.key_hash(@subsystem, @key) and reason = 'asked' and not exists (
        select from gaia.waiter
        where subsystem = @subsystem and key = @key and (reply_to, correlation_id) is distinct from (@reply_to, @correlation_id))
)
delete from gaia.waiter where subsystem = @subsystem and key = @key and reply_to = @reply_to and correlation_id = @correlation_id;

-- name: publishResults :count
-- A worker has lost its connection, and returned its jobs' messages to the broker. The next worker would publish the results of the jobs
-- that have ended, but the broker could lose those messages first. So we ask the leader to publish these results.
select gaia.publish_now(returned.subsystem, returned.key)::text
from (select * from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key) order by subsystem, key) returned, lateral (
    select from gaia.job where subsystem = returned.subsystem and key = returned.key and finished_at is not null for no key update) ended;

-- name: resultsDue :many
-- null: type, state, attempt, finished_at, output, error, correlation_id, subject, traceparent
-- Returns the results that the leader must publish, oldest first, each with its reply queues. We skip rows that another transaction has
-- locked, because `SQL.resultsPublished` could not delete them. If a row's job is missing or has not ended, `type` is null.
with due as materialized (
    select subsystem, key, due_at
    from gaia.scheduled_job scheduled
    where reason = 'answer' and due_at <= now() and exists (select from gaia.leader where term = @term)
      -- Skip a row that has changed since this statement began. The lock would give us its new version, but we would still read the old
      -- version of its job, and so publish an old result.
      and due_at = (select due_at from gaia.scheduled_job where subsystem = scheduled.subsystem and key = scheduled.key)
    order by due_at
    limit @limit
    for share skip locked
)
select due.subsystem, due.key, due.due_at, job.type, job.state, job.attempt, job.finished_at, job.output,
    gaia.result_error(job.errors)::text as error, job.correlation_id, job.subject, job.traceparent,
    -- Even a backlog row that a worker has 'taken' counts: that worker may be handing it back right now, unaware that the job has ended.
    job.is_plain is not true and (select is_listed from gaia.route_of(due.subsystem, due.key)) as is_in_backlog,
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

-- name: resultsPublished :one
-- null: @pauses_ms[]
-- The leader has tried to publish the results from `SQL.resultsDue`. If a result's pause is null, the broker has confirmed it, and we
-- delete its scheduled row and the waiters that got it. Otherwise the leader tries again after that pause. If a row's due time has changed,
-- its job was retried, and we leave the row alone. We skip locked rows to avoid deadlocks.
-- The last four arrays have one element for each reply.
with unchanged as materialized (
    select given.*, exists (select from gaia.job_by_key(given.subsystem, given.key) job where job.finished_at is null) as is_open
    from unnest(@subsystems::text[], @keys::text[], @due_ats::timestamptz[], @pauses_ms::int8[])
        as given (subsystem, key, due_at, pause_ms), lateral (
        select from gaia.scheduled_job
        where subsystem = given.subsystem and key = given.key and due_at + interval '0' = given.due_at and reason || '' = 'answer'
        for update skip locked) locked
    where exists (select from gaia.leader where term = @term)
), kept as (
    -- A job that somebody has edited by hand may be unfinished again. It has no result then, so we schedule the job itself instead.
    update gaia.scheduled_job
    set due_at = now() + gaia.from_ms(coalesce(pause_ms, 0)), reason = case when is_open then 'scheduled' else 'answer' end
    from unchanged
    where scheduled_job.subsystem = unchanged.subsystem and scheduled_job.key = unchanged.key and (is_open or pause_ms is not null)
), done as (
    delete from gaia.scheduled_job using unchanged
    where scheduled_job.subsystem = unchanged.subsystem and scheduled_job.key = unchanged.key and not is_open and pause_ms is null
    returning scheduled_job.subsystem, scheduled_job.key
), answered as (
    select gaia.delete_waiters(array_agg(subsystem), array_agg(key), array_agg(reply_to), array_agg(correlation_id))
    from unnest(@reply_subsystems::text[], @reply_keys::text[], @reply_tos::text[], @correlation_ids::text[])
        as reply (subsystem, key, reply_to, correlation_id)
    where (subsystem, key) in (select * from done)
)
select (select count(*) from done) as done from answered;
