-- Statements for a worker that could not claim a job, and for one that is running a job. The claim itself is in the folder States.

-- name: classify :many
-- null: @reply_tos[], @correlation_ids[], @subjects[], @headers[], type, state, attempt, finished_at, output, error
-- Finds out why a worker could not claim these jobs. If a job already runs or still waits, we store the delivery's reply queue in
-- gaia.waiter, and add a scheduled row that can deliver the job again. The worker can then acknowledge the delivery. We lock the job, so
-- either its completion sees the new waiter, or we see the completion.
-- The verdict 'conflict' is not final: the payloads may differ only in notation, or the key may be reusable. `SQL.compare` checks both.
-- @recheck_ms: when the leader checks a running job again.
with arrived as (
    select *
    from unnest(
        @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @reply_tos::text[], @correlation_ids::text[],
        @subjects::text[], @headers::text[]
    ) as given (subsystem, key, type, payload, reply_to, correlation_id, subject, headers)
), seen as (
    select job.subsystem, job.key, job.type, state, attempt, finished_at, output, errors, worker, epoch, not_before, is_plain,
        arrived.reply_to, arrived.correlation_id,
        case
            when not gaia.has_same_envelope(job, arrived.type, arrived.subject, arrived.headers::jsonb) or case
                when details_removed then not gaia.repeats_removed(job.type, erased, payload_hash, arrived.payload)
                else not gaia.has_payload(job, arrived.payload) end
            then 'conflict'
            when state in ('succeeded', 'discarded', 'cancelled', 'indeterminate') then 'finished'
            when not gaia.epoch_lives(@worker, @epoch) then 'fenced'
            when gaia.is_claimable(job, @worker, @epoch) then 'takeable'
            when state = 'running' and not gaia.is_takeable(job) then 'running'
            -- The job waits for its time, for its turn in the backlog, or for the dispatcher to normalise its payload.
            else 'waiting'
        end as verdict
    from gaia.job join arrived using (subsystem, key)
    order by job.subsystem, job.key
    for no key update of job
), scheduled as (
    insert into gaia.scheduled_job as existing (subsystem, key, due_at, reason, worker, epoch)
    select subsystem, key, case verdict when 'running' then now() + gaia.from_ms(@recheck_ms::int8) else coalesce(not_before, now()) end,
        case when verdict = 'running' then 'recheck' when state = 'retrying' then 'retry' else 'scheduled' end,
        case verdict when 'running' then worker end, case verdict when 'running' then epoch end
    from seen
    where verdict in ('running', 'waiting')
    order by subsystem, key
    on conflict (subsystem, key) do update
    -- The job already has a scheduled row, which `SQL.staged` may be about to delete. We always change due_at, which prevents that.
    -- - If the job runs, it no longer needs a row for a retry or a delay. We turn the row into a 'recheck' of the running job.
    -- - If the job waits, the leader may have published it just before the database's clock went back. Only this row can then deliver the
    --   job again, so we keep it, and move it by a microsecond.
    set due_at = case excluded.reason when 'recheck' then excluded.due_at else existing.due_at + interval '1 microsecond' end,
        reason = case excluded.reason when 'recheck' then 'recheck' else existing.reason end,
        worker = case excluded.reason when 'recheck' then excluded.worker else existing.worker end,
        epoch = case excluded.reason when 'recheck' then excluded.epoch else existing.epoch end
    returning subsystem, key
), parked as (
    -- We sort the rows that `scheduled` returns, so all of them are locked before the first row of gaia.waiter.
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply_to, coalesce(correlation_id, key)
    from seen join scheduled using (subsystem, key)
    where reply_to is not null
    order by subsystem, key, reply_to, coalesce(correlation_id, key)
    on conflict do nothing
)
select subsystem, key, coalesce(verdict, case when gaia.epoch_lives(@worker, @epoch) then 'takeable' else 'fenced' end) as verdict,
    seen.type, state, attempt, finished_at, output, gaia.result_error(errors)::text as error, (
        select gaia.attach(array_agg(subsystem), array_agg(key))::text from seen
        where is_plain and verdict in ('running', 'waiting') having count(*) > 0) as _attached
from arrived left join seen using (subsystem, key);

-- name: confirmClaim :count
-- Whether an attempt still owns its job: it has the current token, and its epoch has not ended.
select from gaia.job
where subsystem = @subsystem and key = @key and token = @token and state = 'running' and worker = @worker and epoch = @epoch
  and gaia.epoch_lives(worker, epoch);

-- name: discardWaiting :optional
-- null: has_ended
-- Discards a job if it is still in the wait with which this attempt has ended. There is no row if a later attempt has begun.
-- Run it after `SQL.lockJob`, in the same transaction.
select state, case when state = 'scheduled' and waits_for = 'step' and ends_as is null then gaia.end_job(
        subsystem, key, 'discarded', gaia.new_error('permanent', @code, @message) || jsonb_build_object('attempt', attempt)
    ) end as has_ended
from gaia.job_by_key(@subsystem, @key) job, gaia.ending_of(job.subsystem, job.key)
where token = @token;

-- name: lockClaims :count
-- Locks a whole batch, before later statements read what is attached to its jobs, or change a part of it out of the usual order.
select
from (
    select * from unnest(@subsystems::text[], @keys::text[], @tokens::int8[]) as given (subsystem, key, token) order by subsystem, key
) given, lateral (
    select from gaia.job where subsystem = given.subsystem and key = given.key and token = given.token for no key update
) locked;

-- name: deferEndings :many
-- returns: JobIdentity
-- null: @errors[], @outputs[]
-- Offers the final outcomes of jobs with steps to the ledger, before `SQL.complete` or `SQL.succeed` in the same transaction. Returns the
-- jobs that must first wait for their children or run their undos. If the answer is lost, a repeat returns them again.
select subsystem, key
from (
    select * from unnest(
        @subsystems::text[], @keys::text[], @tokens::int8[], @workers::int8[], @epochs::int4[], @states::text[], @errors::text[],
        @outputs::text[]
    ) as given (subsystem, key, token, worker, epoch, state, error, output)
    order by subsystem, key
    offset 0
) ending
where gaia.take_over_outcome(subsystem, key, token, worker, epoch, state, error, output);

-- name: progress :count
-- Stores the progress of running jobs, each only if the token still owns the job.
update gaia.job
set progress = report.document::jsonb - case when job.erased then 'note' else '' end || jsonb_build_object('at', gaia.time_text(now()))
from (
    select * from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @documents::text[]) as given (subsystem, key, token, document)
    order by subsystem, key
) report
where job.subsystem = report.subsystem and job.key = report.key and job.token = report.token and job.state = 'running';

-- name: lastProgress :count
-- Stores the last progress of attempts that have ended, for example in a wait. It follows `SQL.complete` in its transaction, which has
-- locked the jobs. They no longer run, so a late `SQL.progress` cannot replace it.
update gaia.job
set progress = report.document::jsonb - case when job.erased then 'note' else '' end || jsonb_build_object('at', gaia.time_text(now()))
from (
    select * from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @documents::text[]) as given (subsystem, key, token, document)
    order by subsystem, key
) report
where job.subsystem = report.subsystem and job.key = report.key and job.token = report.token and not job.details_removed;

-- name: runAlone :count
-- Records that the worker will run this job and nothing else. If the worker now crashes, we know that this job caused it.
update gaia.job set alone = true
where subsystem = @subsystem and key = @key and token = @token and state = 'running';

-- name: owned :many
-- returns: ClaimID
-- Returns those of the given jobs that run in this epoch, with their tokens.
select job.subsystem, job.key, job.token
from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
where job.state = 'running' and job.worker = @worker and job.epoch = @epoch;

-- name: disown :count
-- A worker lost its connection while it claimed jobs, and returned their messages to the broker. We take back any claims that succeeded.
-- If a job has a 'recheck' row in gaia.scheduled_job, we make that row due, so that the leader publishes the job again.
-- The tokens come from `SQL.owned`.
with freed as materialized (
    select * from gaia.unclaim_jobs(@subsystems, @keys, @tokens) order by subsystem, key
), due as (
    update gaia.scheduled_job set due_at = now() from freed
    where scheduled_job.subsystem = freed.subsystem and scheduled_job.key = freed.key and reason = 'recheck'
)
select count(*) from freed;

-- name: forgetStarts :count
-- A worker has handed back these jobs before their handlers began. Run it after `SQL.complete`, in the same transaction.
select gaia.forget_starts(@subsystems, @keys, @tokens)::text;

-- name: lockJob :count
-- Locks a job before `SQL.refuse` runs in the same transaction. If that statement had to wait for the lock, its snapshot would miss a
-- worker or a backlog row that was added during the wait.
select from gaia.job where subsystem = @subsystem and key = @key for no key update;

-- name: refuse :optional
-- null: @subject, @headers, @payloads, @reply_to, @correlation_id, output, error
-- Handles a message that no worker can run, because its payload is invalid or its type has no handler. If the message belongs to a stored
-- job, we discard that job; otherwise it would stay queued forever. We leave the job as it is if another claim owns it, if it is not due,
-- or if it is a different job with the same key.
-- @payloads: the payload as received, without white space, and with sorted members. Null if it was too large to read.
with seen as materialized (
    select job.*, case
            when job.state in ('scheduled', 'retrying') and job.not_before > now() then 'waiting'
            when job.state = 'running' and not gaia.is_takeable(job) then 'running'
            else 'ours'
        end as verdict
    from gaia.job
    where job.subsystem = @subsystem and job.key = @key and gaia.has_same_envelope(job, @type, @subject, @headers::text::jsonb)
      and case when job.details_removed
        then exists (select from unnest(@payloads::text[]) given where gaia.repeats_removed(job.type, job.erased, job.payload_hash, given))
        else job.payload = any (@payloads::text[]) or @payloads::text[] is null and octet_length(job.payload) = @payload_bytes::int8
        or case when job.erased and job.state in ('succeeded', 'cancelled')
            then gaia.repeats_erased(job.type, job.payload, @payloads[1]) end end
    for no key update
), scheduled as (
    -- If the database's clock was set back, a message can arrive before its job is due, so we must publish the job again later. The leader
    -- may be about to delete the scheduled row, but keeps a row whose due time has changed. So we shift that time slightly.
    update gaia.scheduled_job set due_at = scheduled_job.due_at + interval '1 microsecond'
    from seen
    where seen.verdict = 'waiting' and scheduled_job.subsystem = seen.subsystem and scheduled_job.key = seen.key
), sealed as (
    update gaia.job set is_normalised = true, is_plain = false
    from seen
    where job.subsystem = seen.subsystem and job.key = seen.key and seen.verdict = 'ours' and seen.finished_at is null
    returning job.attempt
), ended as materialized (
    select 'discarded' as state, now() as finished_at, jsonb_build_array(error) as errors,
        -- The worker that takes a backlog row removes it. If none has taken this job's row, the leader must publish the result and do so.
        gaia.end_job(
            @subsystem, @key, 'discarded', error,
            publishes => gaia.waits_for_pick(@subsystem, @key)) as has_ended
    from sealed, lateral (select @error::jsonb || jsonb_build_object('attempt', attempt, 'at', gaia.time_text(now()))) refusal (error)
), noted as (
    -- The message may repeat the job with a different reply address. Save the job's own address in gaia.waiter, so it gets the result too.
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select @subsystem, @key, reply_to, coalesce(correlation_id, key)
    from seen
    where verdict = 'ours' and reply_to is not null
      and (reply_to, coalesce(correlation_id, key)) is distinct from (@reply_to::text, coalesce(@correlation_id::text, @key::text))
    on conflict do nothing
)
select coalesce(ended.state, seen.state) as state, seen.attempt, coalesce(ended.finished_at, seen.finished_at) as finished_at, seen.output,
    gaia.result_error(coalesce(ended.errors, seen.errors))::text as error, ended.state is not null as is_new
from seen left join ended on true
-- A job that must first wait for its children or wind down has no result yet. The leader publishes it later.
where seen.verdict = 'ours' and ended.has_ended is not false;

-- name: jobSentAt :optional
-- When an open job was stored, in milliseconds since 1970. Zero if it has begun its steps, which it must be able to finish or undo.
select case when gaia.has_recorded_work(job) then 0 else (extract(epoch from created_at) * 1000)::int8 end as sent_at
from gaia.job where subsystem = @subsystem and key = @key and finished_at is null;

-- name: awaitLimits :count
-- Puts jobs into the backlog to wait for their limits. It only affects jobs that this transaction has just set back to 'queued', so a
-- fenced or repeated completion changes nothing.
select gaia.hold_for_limits(subsystem, keys, names, units, pauses)
from (
    select subsystem, array_agg(key) as keys, array_agg(name) as names, array_agg(units::float8) as units,
        array_agg(gaia.from_ms(pause_ms)) as pauses
    from unnest(@subsystems::text[], @keys::text[], @limits::text[], @units::bigint[], @pauses_ms::bigint[])
        as given (subsystem, key, name, units, pause_ms)
    where (select state = 'queued' and xmin = pg_current_xact_id()::xid from gaia.job where subsystem = given.subsystem and key = given.key)
    group by subsystem
    order by subsystem
) batch;
