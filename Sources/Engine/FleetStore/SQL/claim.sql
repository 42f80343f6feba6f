-- Claims all jobs that can be claimed: new, queued, due again, or running in an epoch that has ended. A job without a row in the
-- answer was not claimed; classify.sql finds out why. That needs another statement, since this one still sees the old state of
-- the table. Some jobs end when they are claimed, and come back with their final state: a cancelled job, a job that must not be
-- repeated and lost its worker, and a job that lost its worker while it ran alone.
-- $1 worker, $2 epoch; then one array per column, with one element per job
with arrived as (
    select a.*, exists (
        select from gaia.cancellation c where c.subsystem = a.subsystem and c.key = a.key) as is_cancelled
    from unnest(
        $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[], $11::text[],
        $12::int4[], $13::int8[], $14::bool[], $15::text[], $16::bool[]
    ) as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
            deadline_ms, repeatable, backoff, urgent)
), me as (
    select id from gaia.worker where id = $1 and epoch = $2 and state <> 'gone'
), taken as (
    insert into gaia.job as j (
        subsystem, key, type, state, attempt, attempts_max, token, worker, epoch, payload, payload_hash, reply_to,
        correlation_id, subject, traceparent, producer, claimed_at, deadline, repeatable, backoff, urgent, finished_at,
        errors)
    select a.subsystem, a.key, a.type, case when a.is_cancelled then 'cancelled' else 'running' end,
        case when a.is_cancelled then 0 else 1 end, a.attempts_max, greatest(1, (select gaia.token_floor())), $1, $2, a.payload,
        sha256(convert_to(a.payload, 'UTF8')), a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, now(),
        a.deadline_ms * interval '1 millisecond', a.repeatable, a.backoff, a.urgent,
        case when a.is_cancelled then now() end,
        case when a.is_cancelled then jsonb_build_array(gaia.error_of(a.subsystem, a.key, 'cancelled', 0, null))
            else '[]' end
    from arrived a, me
    order by a.subsystem, a.key
    on conflict (subsystem, key) do update
    set state = gaia.claimed_state(j, excluded.state, $1, $2),
        attempts_max = case when j.attempts_max = 0 then excluded.attempts_max else j.attempts_max end,
        -- Two cases cost no attempt: this epoch claimed the job, but the answer was lost, so it did not run; or the job's worker
        -- was lost. Lost workers are counted separately.
        attempt = j.attempt + case when j.state = 'running' or excluded.state = 'cancelled' then 0 else 1 end,
        token = greatest(j.token + 1, excluded.token),
        worker = $1,
        epoch = $2,
        claimed_at = now(),
        due_at = coalesce(j.due_at, case when j.claimed_at is null then j.not_before end),
        not_before = null,
        message_seen_at = null,
        repeatable = excluded.repeatable,
        alone = false,
        crashes = case when j.state = 'running' and not (j.worker = $1 and j.epoch = $2) then gaia.crashes_of(j) else j.crashes end,
        finished_at = case when gaia.claimed_state(j, excluded.state, $1, $2) <> 'running' then now() end,
        errors = case
            when gaia.claimed_state(j, excluded.state, $1, $2) <> 'running' or
                j.state = 'running' and not (j.worker = $1 and j.epoch = $2)
            then gaia.with_error(j.errors, gaia.error_of(
                    j.subsystem, j.key, gaia.claimed_state(j, excluded.state, $1, $2), j.attempt, j.worker)
                -- For gaia.crashes_of.
                || jsonb_build_object('lost', j.worker || '/' || j.epoch))
            else j.errors end
    where j.type = excluded.type
      and j.payload_hash = excluded.payload_hash
      and (j.state = 'queued'
        or (j.state in ('scheduled', 'retrying') and j.not_before <= now())
        or (j.state = 'running' and (
            (j.worker = $1 and j.epoch = $2)
            or not exists (
                select from gaia.worker w
                where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone'))))
    returning j.subsystem, j.key, j.attempt, j.attempts_max, j.token,
        (extract(epoch from j.deadline_at - now()) * 1000)::int8 as deadline_ms, j.state,
        (extract(epoch from now() - coalesce(j.replayed_at, j.due_at, j.created_at)) * 1000)::int8 as age_ms, j.crashes, j.finished_at,
        case when j.state <> 'running' then ((j.errors -> -1) - array['at', 'lost'])::text end as error,
        j.reply_to, j.correlation_id,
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
select subsystem, key, attempt, attempts_max, token, deadline_ms, state, age_ms, crashes, finished_at, error from taken
