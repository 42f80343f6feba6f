-- The statements with which workers change the state of jobs. states.functions.sql lists all transitions.

-- name: claimNew
-- The short way to claim the usual job: one that is new, and has neither a run nor a deadline. It leaves out every job that needs a
-- decision, and `SQL.claim` then deals with those. A job for an erased person ends when it is stored, and comes back with its error.
-- $1 worker, $2 epoch; then one array per column, with one element per job
insert into gaia.job (
    subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
    payload_hash, state, attempt, token, worker, epoch, queued_at, claimed_at, started_at, aged_from)
select subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
    sha256(convert_to(payload, 'UTF8')), 'running', 1, greatest(1, (select gaia.token_floor())), $1, $2,
    gaia.publish_time(published_at), now(), now(), now()
from unnest(
    $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[], $12::int4[],
    $13::bool[], $14::text[], $15::timestamptz[]
) as arrived (
    subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff, published_at)
where exists (select from gaia.worker where id = $1 and epoch = $2 and state <> 'gone')
  and not exists (select from gaia.pause where scope in ('*', subsystem, type))
  and not exists (select from gaia.cancellation where subsystem = arrived.subsystem and key = arrived.key)
order by subsystem, key
on conflict do nothing
returning subsystem, key, token, finished_at, ((errors -> -1) - 'at')::text as error,
    gaia.first_wait(created_at, queued_at, started_at, claimed_at) as wait_us;

-- name: claim
-- Claims all jobs that are new, or that can start and need not wait in the backlog. A job without a row in the answer was not claimed;
-- `SQL.classify` finds out why. That needs another statement, since this one still sees the old state of the table. Some jobs end when
-- they are claimed, and come back with their final state: see gaia.claim_of.
-- A job that this epoch runs already is claimed again only if $18 names its token. Otherwise a late copy of this statement would take
-- the job from the attempt that has started since.
-- $1 worker, $2 epoch; then one array per column, with one element per job; $18 claims as TOKEN/SUBSYSTEM/KEY
with arrived as (
    select a.*, exists (
        select from gaia.cancellation c where c.subsystem = a.subsystem and c.key = a.key)
        or gaia.run_cancel_reason(a.run, false) is not null as is_cancelled
    from unnest(
        $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[],
        $12::int4[], $13::bool[], $14::text[], $15::timestamptz[], $16::int8[], $17::text[]
    ) as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
            repeatable, backoff, published_at, deadline_ms, run)
), me as (
    select id from gaia.worker where id = $1 and epoch = $2 and state <> 'gone'
), taken as (
    insert into gaia.job as j (
        subsystem, key, type, state, attempt, attempts_max, token, worker, epoch, payload, payload_hash, reply_to,
        correlation_id, subject, traceparent, producer, claimed_at, deadline, repeatable, backoff, run, finished_at,
        errors, queued_at, started_at, aged_from, deadline_at, expires_at)
    select a.subsystem, a.key, a.type, case when a.is_cancelled then 'cancelled' else 'running' end,
        case when a.is_cancelled then 0 else 1 end, a.attempts_max, greatest(1, (select gaia.token_floor())), $1, $2, a.payload,
        sha256(convert_to(a.payload, 'UTF8')), a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, now(),
        a.deadline_ms * interval '1 millisecond', a.repeatable, a.backoff, a.run,
        case when a.is_cancelled then now() end,
        case when a.is_cancelled then jsonb_build_array(gaia.error_of(a.subsystem, a.key, 'cancelled', 0, null, a.run))
            else '[]' end,
        gaia.publish_time(a.published_at), now(), now(), deadline_at, deadline_at
    from arrived a, me, lateral (select case when not a.is_cancelled then now() + a.deadline_ms * interval '1 millisecond' end) d (deadline_at)
    -- The worker may not have heard of a pause yet. A job that it has claimed without an answer goes on.
    where not (select exists (select from gaia.pause)) or $18::text[] <> '{}'
       or not exists (select from gaia.pause p where p.scope in ('*', a.subsystem, a.type))
    order by a.subsystem, a.key
    on conflict (subsystem, key) do update
    set (state, attempt, attempts_max, token, worker, epoch, claimed_at, due_at, not_before, message_seen_at, repeatable, crashes,
        finished_at, errors, queued_at, started_at, aged_from, deadline_at, expires_at) = (
            select * from gaia.claim_of(
                j, $1, $2,
                -- The run of the stored job counts, and not the one that a repeat names.
                excluded.state = 'cancelled' and (excluded.run is null
                    or exists (select from gaia.cancellation c where c.subsystem = j.subsystem and c.key = j.key offset 0)),
                excluded.token, excluded.attempts_max, excluded.repeatable)),
        alone = false, waits_for = null
    where j.type = excluded.type
      and j.payload_hash = excluded.payload_hash
      and (j.state = 'running' and j.worker = $1 and j.epoch = $2 and j.token || '/' || j.subsystem || '/' || j.key = any ($18::text[])
        or gaia.is_takeable(j)
          -- `j` is the newest version of the row, but workers and cancellations are read as of the start of this statement. So a job
          -- that has changed since is left to the next claim.
          and (j.token, j.created_at) = (select v.token, v.created_at from gaia.job v where v.subsystem = j.subsystem and v.key = j.key))
      and gaia.backlog_allows(j.subsystem, j.key, j.group_name, $1, $2)
    returning j.subsystem, j.key, j.attempt, j.attempts_max, j.token,
        (extract(epoch from j.deadline_at - now()) * 1000)::int8 as deadline_ms, j.state,
        (extract(epoch from now() - j.aged_from) * 1000)::int8 as age_ms, j.crashes, j.finished_at,
        case when j.state <> 'running' then ((j.errors -> -1) - array['at', 'lost'])::text end as error,
        j.reply_to, j.correlation_id, j.steps > 0 as has_steps, j.run, j.revisions::text as revisions,
        case when j.is_undoing then gaia.undo_reason(j) end as undo_reason,
        gaia.first_wait(j.created_at, j.queued_at, j.started_at, j.claimed_at) as wait_us,
        -- xmax is set on a row that was updated.
        j.xmax = 0 as is_new
), known as materialized (
    select subsystem, key, reply_to, correlation_id from taken where not is_new
), noted as (
    -- A repeat has claimed the job. If this attempt is retried later, the repeat's delivery is acknowledged, and the first
    -- delivery's scheduled row may be deleted when this attempt ends. So both reply queues are added as waiters.
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select t.subsystem, t.key, w.reply_to, coalesce(w.correlation_id, t.key)
    from known t
    join arrived a on a.subsystem = t.subsystem and a.key = t.key
    cross join lateral (values (a.reply_to, a.correlation_id), (t.reply_to, t.correlation_id))
        as w (reply_to, correlation_id)
    where (a.reply_to, coalesce(a.correlation_id, a.key))
        is distinct from (t.reply_to, coalesce(t.correlation_id, t.key))
      and w.reply_to is not null
    order by t.subsystem, t.key, w.reply_to, w.correlation_id
    on conflict do nothing
)
select subsystem, key, attempt, attempts_max, token, deadline_ms, state, age_ms, crashes, finished_at, error, has_steps, run, wait_us,
    revisions, undo_reason
from taken;

-- name: succeed
-- A cheaper `SQL.complete` for a batch that has only successes.
-- One array per column: $1 subsystem, $2 key, $3 token, $4 output, $5 worker, $6 epoch
update gaia.job
set state = 'succeeded', output = attempt.output, finished_at = now()
from (
    select * from unnest($1::text[], $2::text[], $3::int8[], $4::text[], $5::int8[], $6::int4[])
        as attempt (subsystem, key, token, output, worker, epoch)
    order by subsystem, key
) attempt
where (job.subsystem, job.key, job.token, job.worker, job.epoch, job.state)
    = (attempt.subsystem, attempt.key, attempt.token, attempt.worker, attempt.epoch, 'running')
returning job.subsystem, job.key, job.attempt, job.finished_at, case when exists (
    select from gaia.dependency where upstream_subsystem || '/' || upstream_key = job.subsystem || '/' || job.key offset 0)
    then gaia.wake_dependents(job.subsystem, job.key) end as has_dependents;

-- name: complete
-- Completes attempts, each only if its worker, epoch and token still own the job. A job without a row in the answer was fenced: its outcome is
-- ignored. The same statement schedules retries, and tells the leader about the jobs that wait for these.
-- One array per column: $1 subsystem, $2 key, $3 token, $4 state, $5 output, $6 error, $7 delay in ms (null for a wait in a step),
-- $8 spends attempt, $9 worker, $10 epoch, $11 only if an at-most-once step is unfinished
with outcome as (
    select * from unnest(
        $1::text[], $2::text[], $3::int8[], $4::text[], $5::text[], $6::text[], $7::int8[], $8::bool[], $9::int8[], $10::int4[],
        $11::bool[]
    ) as o (subsystem, key, token, state, output, error, delay_ms, spends, worker, epoch, needs_started)
    order by subsystem, key
), settled as (
    update gaia.job j
    set state = o.state,
        output = o.output,
        errors = case when o.error is null then j.errors
            else gaia.with_error(j.errors, o.error::jsonb || jsonb_build_object('at', gaia.time_text(now()))) end,
        attempt = j.attempt - case when o.spends then 0 else 1 end,
        -- A first attempt that was handed back, or has found a limit used up, does not start the age.
        aged_from = case when o.state = 'queued' then nullif(j.aged_from, j.claimed_at) else j.aged_from end,
        waits_for = case when o.state = 'scheduled' and o.delay_ms is null then 'step' end,
        not_before = case when o.state in ('retrying', 'scheduled')
            then coalesce(now() + o.delay_ms * interval '1 millisecond', 'infinity') end,
        finished_at = case when o.state in ('succeeded', 'discarded', 'cancelled', 'indeterminate') then now() end
    from outcome o
    where j.subsystem = o.subsystem and j.key = o.key and j.token = o.token and j.state = 'running'
      and j.worker = o.worker and j.epoch = o.epoch and (not o.needs_started or j.steps_started > 0)
    returning j.subsystem, j.key, j.state, j.attempt, j.not_before, j.finished_at
), again as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, not_before, 'retry' from settled where state in ('retrying', 'scheduled')
    order by subsystem, key
    on conflict (subsystem, key) do update
    set due_at = excluded.due_at, reason = 'retry', worker = null, epoch = null
)
select subsystem, key, attempt, finished_at, case when exists (
    select from gaia.dependency d where d.upstream_subsystem || '/' || d.upstream_key = s.subsystem || '/' || s.key offset 0)
    then gaia.wake_dependents(subsystem, key) end as has_dependents
from settled s;

-- name: hold
-- Holds jobs whose type is paused: they wait in the ledger, so that their deliveries can be acknowledged. Jobs that
-- run, have finished or wait in the backlog are not changed and not returned.
-- One array per column, with one element per job, as in `SQL.claim` without its first two: $1 subsystems, $2 keys, $3 types,
-- $4 payloads, $5 reply-tos, $6 correlation ids, $7 subjects, $8 traceparents, $9 producers, $10 attempts at most,
-- $11 repeatable, $12 backoffs, $13 publish times, $14 deadlines, $15 runs
with arrived as (
    select * from unnest(
        $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
        $10::int4[], $11::bool[], $12::text[], $13::timestamptz[], $14::int8[], $15::text[]
    ) as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
            repeatable, backoff, published_at, deadline_ms, run)
), held as (
    insert into gaia.job as j (
        subsystem, key, type, state, attempts_max, payload, payload_hash, reply_to, correlation_id, subject, traceparent,
        producer, waits_for, not_before, deadline, repeatable, backoff, run, queued_at)
    select a.subsystem, a.key, a.type, 'scheduled', a.attempts_max, a.payload, sha256(convert_to(a.payload, 'UTF8')),
        a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, 'resume', 'infinity',
        a.deadline_ms * interval '1 millisecond', a.repeatable, a.backoff, a.run, gaia.publish_time(a.published_at)
    from arrived a
    order by a.subsystem, a.key
    on conflict (subsystem, key) do update
    set state = case j.state when 'queued' then 'scheduled' else j.state end,
        -- A job whose worker was lost stays 'running', so that its next claim applies the rule for lost workers.
        waits_for = case when j.state <> 'running' then excluded.waits_for end,
        not_before = case when j.state <> 'running' then excluded.not_before end
    where j.type = excluded.type and j.payload_hash = excluded.payload_hash
      and gaia.is_takeable(j) and gaia.backlog_allows(j.subsystem, j.key, j.group_name, null, null)
    returning j.subsystem, j.key, j.type, j.state
), scheduled as (
    insert into gaia.scheduled_job (subsystem, key, type, due_at, reason)
    -- The job of an erased person ends when it is stored.
    select subsystem, key, type, case state when 'cancelled' then now() else 'infinity' end,
        case state when 'cancelled' then 'answer' else 'held' end
    from held order by subsystem, key
    on conflict (subsystem, key) do update
    set type = excluded.type, due_at = excluded.due_at, reason = excluded.reason, worker = null, epoch = null
)
select subsystem, key from held;
