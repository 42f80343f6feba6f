-- What a worker does with a delivery before and while its job runs: claim it, or find out why it cannot.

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
        $12::int4[], $13::int8[], $14::bool[], $15::text[], $16::text[], $17::timestamptz[]
    ) as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
            deadline_ms, repeatable, backoff, run, published_at)
), me as (
    select id from gaia.worker where id = $1 and epoch = $2 and state <> 'gone'
), taken as (
    insert into gaia.job as j (
        subsystem, key, type, state, attempt, attempts_max, token, worker, epoch, payload, payload_hash, reply_to,
        correlation_id, subject, traceparent, producer, claimed_at, deadline, repeatable, backoff, run, finished_at,
        errors, queued_at, started_at, aged_from)
    select a.subsystem, a.key, a.type, case when a.is_cancelled then 'cancelled' else 'running' end,
        case when a.is_cancelled then 0 else 1 end, a.attempts_max, greatest(1, (select gaia.token_floor())), $1, $2, a.payload,
        sha256(convert_to(a.payload, 'UTF8')), a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, now(),
        a.deadline_ms * interval '1 millisecond', a.repeatable, a.backoff, a.run,
        case when a.is_cancelled then now() end,
        case when a.is_cancelled then jsonb_build_array(gaia.error_of(a.subsystem, a.key, 'cancelled', 0, null, a.run))
            else '[]' end,
        gaia.publish_time(a.published_at), now(), now()
    from arrived a, me
    -- The worker may not have heard of a pause yet. A job that it has claimed without an answer goes on.
    where not (select exists (select from gaia.pause)) or $18::text[] <> '{}'
       or not exists (select from gaia.pause p where p.scope in ('*', a.subsystem, a.type))
    order by a.subsystem, a.key
    on conflict (subsystem, key) do update
    set (state, attempt, attempts_max, token, worker, epoch, claimed_at, due_at, not_before, message_seen_at, repeatable, crashes,
        finished_at, errors, queued_at, started_at, aged_from) = (
            select * from gaia.claim_of(
                j, $1, $2,
                -- The run of the stored job counts, and not the one that a repeat names.
                excluded.state = 'cancelled' and (excluded.run is null
                    or exists (select from gaia.cancellation c where c.subsystem = j.subsystem and c.key = j.key offset 0)),
                excluded.token, excluded.attempts_max, excluded.repeatable)),
        alone = false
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

-- name: classify
-- Finds out why jobs were not claimed. A repeat of a job that runs or waits is parked: its reply queue becomes a waiter, and a
-- scheduled row takes the place of its delivery, which can then be acknowledged. The job's row is locked meanwhile, so either the
-- owner's completion sees the waiter, or this statement sees the completion. If the hashes differ, it may still be the same job
-- in another notation, or the old job's key may be free for this one: see `SQL.compare`.
-- $1 worker, $2 epoch; $3… one array per column; $9 recheck after ms
with arrived as (
    select * from unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[])
        as a (subsystem, key, type, payload, reply_to, correlation_id)
), me as (
    select id from gaia.worker where id = $1 and epoch = $2 and state <> 'gone'
), seen as (
    select j.subsystem, j.key, j.type, j.state, j.attempt, j.finished_at, j.output, j.errors, j.worker, j.epoch, j.not_before,
        a.reply_to, a.correlation_id,
        case
            when j.type <> a.type or case when j.details_removed then not gaia.repeats_removed(j.type, j.erased, j.payload_hash, a.payload)
                else coalesce(j.payload_hash <> sha256(convert_to(a.payload, 'UTF8')), j.payload <> a.payload) end
            then 'conflict'
            when j.state in ('succeeded', 'discarded', 'cancelled', 'indeterminate') then 'finished'
            when not exists (select from me) then 'fenced'
            when gaia.is_takeable(j) and gaia.backlog_allows(j.subsystem, j.key, j.group_name, $1, $2) then 'takeable'
            when j.state = 'running' and not gaia.is_takeable(j) then 'running'
            -- For its time, for its turn in the backlog, or for the dispatcher to normalise its payload.
            else 'waiting'
        end as verdict
    from gaia.job j
    join arrived a on j.subsystem = a.subsystem and j.key = a.key
    order by j.subsystem, j.key
    for share of j
), scheduled as (
    insert into gaia.scheduled_job as g (subsystem, key, due_at, reason, worker, epoch)
    select subsystem, key, case verdict when 'running' then now() + $9 * interval '1 millisecond' else coalesce(not_before, now()) end,
        case when verdict = 'running' then 'recheck' when state = 'retrying' then 'retry' else 'scheduled' end,
        case verdict when 'running' then worker end, case verdict when 'running' then epoch end
    from seen
    where verdict in ('running', 'waiting')
    order by subsystem, key
    on conflict (subsystem, key) do update
    -- If the job runs, an old row for a retry or a delayed job is obsolete, because the claim has added its waiters. It gets a
    -- new time, so that `SQL.staged`, which deletes rows with the old time, leaves the recheck alone. If the job waits, this
    -- delivery may come from the scheduled row itself, published just before the database's clock went back. Then the row is all
    -- that is left of the message. Changing its time slightly keeps `SQL.staged` from deleting it.
    set due_at = case excluded.reason when 'recheck' then excluded.due_at else g.due_at + interval '1 microsecond' end,
        reason = case excluded.reason when 'recheck' then 'recheck' else g.reason end,
        worker = case excluded.reason when 'recheck' then excluded.worker else g.worker end,
        epoch = case excluded.reason when 'recheck' then excluded.epoch else g.epoch end
    returning 1
), parked as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply_to, coalesce(correlation_id, key)
    from seen
    where verdict in ('running', 'waiting') and reply_to is not null
      -- gaia.scheduled_job is locked first.
      and (select count(*) from scheduled) >= 0
    order by subsystem, key, reply_to, coalesce(correlation_id, key)
    on conflict do nothing
)
select a.subsystem, a.key, coalesce(s.verdict, case when exists (select from me) then 'takeable' else 'fenced' end) as verdict,
    s.type, s.state, s.attempt, s.finished_at, s.output, ((s.errors -> -1) - array['at', 'lost'])::text as error
from arrived a
left join seen s on s.subsystem = a.subsystem and s.key = a.key;

-- name: confirmClaim
-- Whether an attempt still owns its job: it has the current token, and its epoch has not ended.
-- $1 subsystem, $2 key, $3 token, $4 worker, $5 epoch
select from gaia.job j
where j.subsystem = $1 and j.key = $2 and j.token = $3 and j.state = 'running' and j.worker = $4 and j.epoch = $5
  and gaia.epoch_lives(j.worker, j.epoch);

-- name: progress
-- Stores the progress of running jobs, each only if the token still owns the job.
-- $1 subsystems, $2 keys, $3 tokens, $4 documents
update gaia.job j set progress = p.document::jsonb || jsonb_build_object('at', gaia.time_text(now()))
from (
    select * from unnest($1::text[], $2::text[], $3::int8[], $4::text[]) as u (subsystem, key, token, document)
    order by subsystem, key
) p
where j.subsystem = p.subsystem and j.key = p.key and j.token = p.token and j.state = 'running';

-- name: runAlone
-- The worker is about to run this job and nothing else. If the worker is lost now, the job is to blame.
-- $1 subsystem, $2 key, $3 token
update gaia.job set alone = true
where subsystem = $1 and key = $2 and token = $3 and state = 'running'
returning key;

-- name: owned
-- The tokens under which an epoch owns these jobs.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys
select j.subsystem, j.key, j.token
from unnest($3::text[], $4::text[]) as n (subsystem, key)
cross join lateral (select * from gaia.job where subsystem = n.subsystem and key = n.key offset 0) j
where j.state = 'running' and j.worker = $1 and j.epoch = $2;

-- name: disown
-- A worker that was cut off returned these messages and does not know whether it had claimed their jobs. Frees the jobs that it
-- owns, and makes repeats that wait for them due.
-- $1 subsystems, $2 keys, $3 tokens from `SQL.owned`
with named as (
    select * from unnest($1::text[], $2::text[], $3::int8[]) as n (subsystem, key, token) order by subsystem, key
), freed as (
    update gaia.job j
    set state = 'queued', attempt = j.attempt - 1,
        -- If this claim started the deadline, the next one starts it again.
        deadline_at = nullif(j.deadline_at, j.claimed_at + j.deadline), aged_from = nullif(j.aged_from, j.claimed_at)
    from named n
    where j.subsystem = n.subsystem and j.key = n.key and j.state = 'running' and j.token = n.token
    returning j.subsystem, j.key
)
update gaia.scheduled_job a
set due_at = now()
from (select * from freed order by subsystem, key) f
where a.subsystem = f.subsystem and a.key = f.key and a.reason = 'recheck'
returning a.key;
