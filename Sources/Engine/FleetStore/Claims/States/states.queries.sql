-- The statements with which workers change the state of jobs. states.functions.sql lists all transitions.
--
-- Each statement takes a batch of jobs as one array per column. It sorts them by subsystem and key, so that all statements lock jobs in the
-- same order. Most jobs need only `claimNew` and `succeed`. Keep those two small, because PostgreSQL sets up their plans for each batch.

-- name: claimNew :many
-- null: @reply_tos[], @correlation_ids[], @subjects[], @traceparents[], @producers[], @backoffs[], @published_ats[], error, wait_us
-- Stores and claims new jobs that have no run, headers or deadline. This is the fast path: it skips jobs that are already stored, paused or
-- cancelled, or whose keys were used before, and leaves them to `SQL.claim`. A job for an erased person is stored as cancelled, and is
-- returned with its error.
with claimer as materialized (select release from gaia.worker where id = @worker and epoch = @epoch and state <> 'gone')
insert into gaia.job (
    subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
    payload_hash, state, attempt, token, worker, epoch, release, queued_at, claimed_at, started_at, aged_from)
select subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
    gaia.text_hash(payload), 'running', 1, greatest(1, (select token from gaia.current_floor)), @worker, @epoch,
    (select release from claimer), gaia.publish_time(published_at), now(), now(), now()
from unnest(
    @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @reply_tos::text[], @correlation_ids::text[], @subjects::text[],
    @traceparents::text[], @producers::text[], @attempts_max::int4[], @repeatable::bool[], @backoffs::text[], @published_ats::timestamptz[]
) as arrived (
    subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
    published_at)
where exists (select from claimer)
  and not exists (select from gaia.pause where scope in ('*', subsystem, type))
  and not exists (select from gaia.cancellation_by_key(arrived.subsystem, arrived.key))
  and not exists (select from gaia.used_key_of(arrived.subsystem, arrived.key))
order by subsystem, key
on conflict do nothing
returning subsystem, key, token, finished_at, gaia.result_error(errors)::text as error,
    gaia.first_wait(created_at, queued_at, started_at, claimed_at) as wait_us;

-- name: claim :many
-- null: @reply_tos[], @correlation_ids[], @subjects[], @traceparents[], @producers[], @backoffs[], @published_ats[], @deadlines_ms[]
-- null: @runs[], @headers[], @lost_tokens[], deadline_ms, finished_at, error, run, headers, wait_us, revisions, undo_reason
-- Claims each job that is new, or that can start and need not wait in the backlog. A job that must not run, such as a cancelled one, is
-- ended and returned with its final state. A job that we cannot claim is not returned, and the worker asks `SQL.classify` why. That needs
-- a second statement, because this one cannot see changes that were committed after it began.
-- If the answer to a claim was lost, the worker claims the job again, and names the first claim in @lost_tokens. No other job that runs in
-- this epoch is claimed again. Otherwise a delayed copy of this statement could take a job away from an attempt that has started since.
with claimer as materialized (
    select release, greatest(1, (select token from gaia.current_floor)) as lowest_token
    from gaia.worker where id = @worker and epoch = @epoch and state <> 'gone'
), arrived as materialized (
    select given.*, claimer.*, earlier.token as earlier_token, earlier.created_at as earlier_created_at
    from unnest(
        @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @reply_tos::text[], @correlation_ids::text[],
        @subjects::text[], @traceparents::text[], @producers::text[], @attempts_max::int4[], @repeatable::bool[], @backoffs::text[],
        @published_ats::timestamptz[], @deadlines_ms::int8[], @runs::text[], @headers::text[], @lost_tokens::int8[]
    ) as given (
        subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
        published_at, deadline_ms, run, headers, lost_token)
    cross join claimer
    left join gaia.job_by_key(given.subsystem, given.key) earlier on true
    -- Skip paused jobs, since the worker may not know of the pause yet. A batch that repeats lost claims ignores all pauses.
    where not (select exists (select from gaia.pause)) or cardinality(array_remove(@lost_tokens, null)) > 0
        or not exists (select from gaia.pause where scope in ('*', given.subsystem, given.type))
), inserted as (
    select * from gaia.insert_jobs((
        select array_agg(gaia.new_job(
            subsystem, key, type, payload, state => case when is_cancelled then 'cancelled' else 'running' end,
            payload_hash => gaia.text_hash(payload), reply_to => reply_to, correlation_id => correlation_id, subject => subject,
            traceparent => traceparent, producer => producer, run => run, attempts_max => attempts_max, repeatable => repeatable,
            backoff => backoff, deadline => gaia.from_ms(deadline_ms), queued_at => gaia.publish_time(published_at),
            token => lowest_token, worker => @worker, epoch => @epoch, release => release, headers => headers::jsonb,
            errors => case
                when is_cancelled then jsonb_build_array(gaia.error_of(subsystem, key, 'cancelled', 0, null, run)) else '[]' end))
        from arrived, lateral (
            select exists (select from gaia.cancellation_by_key(arrived.subsystem, arrived.key))
                or gaia.run_cancel_reason(run, false) is not null as is_cancelled offset 0) checked
    ), locks_stored => true)
), stored as (
    update gaia.job
    set (state, attempt, attempts_max, token, worker, epoch, claimed_at, due_at, not_before, message_seen_at, repeatable, crashes,
        finished_at, errors, queued_at, started_at, aged_from, deadline_at, expires_at, steps_doubted, undos_doubted) = (
            select * from gaia.claim_of(job, @worker, @epoch, lowest_token, known.attempts_max, known.repeatable)),
        release = known.release, alone = false, waits_for = null
    -- gaia.insert_jobs has locked these jobs. So gaia.backlog_allows sees what the last holder of the lock has done.
    from (select * from arrived where (subsystem, key) not in (select subsystem, key from inserted)) known
    where job.subsystem = known.subsystem and job.key = known.key
      and gaia.has_same_envelope(job, known.type, known.subject, known.headers::jsonb) and job.payload_hash = gaia.text_hash(known.payload)
      and (job.state = 'running' and job.worker = @worker and job.epoch = @epoch and job.token = known.lost_token
        -- Skip a job that has changed since this statement began. `job` is its newest version, but we would compare it with old
        -- versions of the workers and cancellations. The next claim gets the job.
        or gaia.is_takeable(job) and (job.token, job.created_at) = (earlier_token, earlier_created_at))
      and gaia.backlog_allows(known.subsystem, known.key, job.group_name, @worker, @epoch)
    returning job.subsystem, job.key, attempt, job.attempts_max, token, state, crashes, finished_at,
        job.reply_to, job.correlation_id, job.run, job.headers::text,
        gaia.to_ms(deadline_at - now()) as deadline_ms, gaia.to_ms(now() - aged_from) as age_ms,
        case when state <> 'running' then gaia.result_error(errors)::text end as error,
        steps > 0 or steps_doubted as has_steps, revisions::text as revisions,
        case when is_undoing then gaia.undo_reason(job) end as undo_reason,
        gaia.first_wait(created_at, queued_at, started_at, claimed_at) as wait_us
), noted as (
    -- The delivery that claimed a stored job can name a different reply queue than the job does. We store both queues as waiters, so that
    -- both get the result, whichever delivery or attempt finishes the job.
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply.reply_to, coalesce(reply.correlation_id, key)
    from stored join arrived using (subsystem, key), lateral (
        values (arrived.reply_to, arrived.correlation_id), (stored.reply_to, stored.correlation_id)) as reply (reply_to, correlation_id)
    where (arrived.reply_to, coalesce(arrived.correlation_id, key)) is distinct from (stored.reply_to, coalesce(stored.correlation_id, key))
      and reply.reply_to is not null
    order by subsystem, key, reply.reply_to, reply.correlation_id
    on conflict do nothing
)
select subsystem, key, attempt, attempts_max, token, gaia.to_ms(deadline_at - now()) as deadline_ms, state, 0::int8 as age_ms,
    0::int2 as crashes, finished_at, case when state <> 'running' then gaia.result_error(errors)::text end as error, false as has_steps,
    run, gaia.first_wait(now(), queued_at, now(), now()) as wait_us, revisions::text as revisions, null as undo_reason,
    headers::text as headers
from inserted
union all
select subsystem, key, attempt, attempts_max, token, deadline_ms, state, age_ms, crashes, finished_at, error, has_steps, run, wait_us,
    revisions, undo_reason, headers
from stored
-- A job that must wait for its children or wind down before it ends is not returned. `SQL.classify` then finds that it waits.
where case state when 'queued' then gaia.end_unclaimed(subsystem, key) is null else true end;

-- name: succeed :many
-- returns: CompletedJob
-- null: @outputs[]
-- Stores a batch of successes more cheaply than `SQL.complete`. If an attempt no longer owns its job, we neither change nor return it.
update gaia.job
set state = 'succeeded', output = attempt.output, finished_at = now()
from (
    select * from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @outputs::text[], @workers::int8[], @epochs::int4[])
        as attempt (subsystem, key, token, output, worker, epoch)
    order by subsystem, key
) attempt
where (job.subsystem, job.key, job.token, job.worker, job.epoch, job.state)
    = (attempt.subsystem, attempt.key, attempt.token, attempt.worker, attempt.epoch, 'running')
returning job.subsystem, job.key, job.attempt, job.finished_at,
    -- We spell out gaia.dependencies_on here, because calling it would make the plan larger and slower to set up.
    case when exists (
        select from gaia.dependency where upstream_subsystem || '/' || upstream_key = job.subsystem || '/' || job.key offset 0)
        then gaia.wake_dependents(job.subsystem, job.key) end as _has_dependents;

-- name: complete :many
-- returns: CompletedJob
-- null: @outputs[], @errors[], @delays_ms[]
-- Stores the outcomes of attempts. If an attempt no longer owns its job (by worker, epoch and token), we ignore its outcome and return no
-- row for it. We also schedule the next attempts, and ask the leader to look at the jobs that depend on these.
-- @delays_ms: null for a wait in a step. @needs_started_step: the outcome applies only if an at-most-once step is unfinished.
with outcome as (
    select * from unnest(
        @subsystems::text[], @keys::text[], @tokens::int8[], @states::text[], @outputs::text[], @errors::text[], @delays_ms::int8[],
        @spends_attempt::bool[], @workers::int8[], @epochs::int4[], @needs_started_step::bool[]
    ) as given (subsystem, key, token, state, output, error, delay_ms, spends_attempt, worker, epoch, needs_started_step)
    order by subsystem, key
), settled as (
    update gaia.job
    set state = outcome.state,
        output = outcome.output,
        errors = case when outcome.error is null then job.errors
            else gaia.with_error(job.errors, outcome.error::jsonb
                || jsonb_build_object('at', gaia.time_text(now())) || gaia.claim_note(job.claimed_at, job.release)) end,
        attempt = job.attempt - case when outcome.spends_attempt then 0 else 1 end,
        -- 'queued' means that the worker hands the job back. If this claim set aged_from, we clear it, and the next claim sets it again.
        aged_from = case when outcome.state = 'queued' then nullif(job.aged_from, job.claimed_at) else job.aged_from end,
        waits_for = case when outcome.state = 'scheduled' and outcome.delay_ms is null then 'step' end,
        not_before = case when outcome.state in ('retrying', 'scheduled')
            then coalesce(now() + gaia.from_ms(outcome.delay_ms), 'infinity') end,
        finished_at = case when outcome.state in ('succeeded', 'discarded', 'cancelled', 'indeterminate') then now() end
    from outcome
    where (job.subsystem, job.key, job.token, job.worker, job.epoch, job.state)
        = (outcome.subsystem, outcome.key, outcome.token, outcome.worker, outcome.epoch, 'running')
      and (not outcome.needs_started_step or job.steps_started > 0)
    returning job.subsystem, job.key, job.state, job.attempt, job.not_before, job.finished_at
), next_attempts as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, not_before, 'retry' from settled where state in ('retrying', 'scheduled')
    order by subsystem, key
    on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = 'retry', worker = null, epoch = null
), handed_back as (
    -- A worker acknowledges the message of a long job early, and leaves a 'recheck' row in its place. If it then hands the job back, it has
    -- no message to return. So we make that row due, and the leader publishes a new message.
    update gaia.scheduled_job set due_at = now()
    where key = any (array(select key from settled where state = 'queued')) and reason = 'recheck'
      and (subsystem, key) in (select subsystem, key from settled where state = 'queued')
)
select subsystem, key, attempt, finished_at,
    case when exists (select from gaia.dependencies_on(settled.subsystem || '/' || settled.key))
        then gaia.wake_dependents(subsystem, key) end as _has_dependents
from settled;
