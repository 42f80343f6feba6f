-- What a worker does with a delivery if it cannot claim its job, and while that job runs. The claim itself is in States.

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
with freed as materialized (
    select * from gaia.unclaim_jobs($1, $2, $3) order by subsystem, key
), due as (
    update gaia.scheduled_job set due_at = now() from freed
    where scheduled_job.subsystem = freed.subsystem and scheduled_job.key = freed.key and reason = 'recheck'
)
select count(*) from freed;
