-- The leases of workers: a worker registers, renews and releases its own, and the leader ends those that have expired.

-- name: registerWorker
-- Adds a worker and begins its first epoch.
-- $1 name, $2 host, $3 process id, $4 version, $5 subsystems, $6 slots, $7 mode, $8 release, $9 types, $10 unserved,
-- $11 lease in ms, $12 has_lock
insert into gaia.worker (
    name, host, process_id, version, subsystems, slots, mode, release, types, types_hash, unserved, lease_until, has_lock)
values ($1, $2, $3, $4, $5, $6, $7, $8, $9::text::jsonb, gaia.text_hash($9::text), $10::text::jsonb, now() + gaia.from_ms($11), $12)
returning id, epoch;

-- name: renewWorker
-- Renews a lease. No row: the epoch has ended, and other workers may have claimed its jobs.
-- $1 worker, $2 epoch, $3 lease in ms, $4 busy slots, $5 state, $6 load by subsystem, $7 jobs whose handlers do not stop, $8 rates
update gaia.worker
set lease_until = now() + gaia.from_ms($3), renewed_at = now(), busy = $4, state = $5, load = $6::jsonb, not_stopping = $7,
    rates = $8::jsonb
where id = $1 and epoch = $2 and state <> 'gone'
returning epoch;

-- name: restoreWorker
-- A running worker's row can be missing or out of date, because it was deleted or a backup was restored. We store the row as 'gone', with
-- the last epoch that the worker knows. So the worker's next epoch is higher than all its earlier ones.
-- $1 to $10 as for `SQL.registerWorker`, $11 worker, $12 its last epoch
insert into gaia.worker (
    name, host, process_id, version, subsystems, slots, mode, release, types, types_hash, unserved, id, epoch, state, lease_until, gone_at,
    gone_reason)
values ($1, $2, $3, $4, $5, $6, $7, $8, $9::text::jsonb, gaia.text_hash($9::text), $10::text::jsonb, $11, $12, 'gone', now(), now(), 'left')
on conflict (id) do update set epoch = excluded.epoch, state = 'gone' where worker.epoch < excluded.epoch;

-- name: epochOf
-- $1 worker
select epoch from gaia.worker where id = $1;

-- name: beginEpoch
-- Begins a worker's next epoch after its last one has ended. We require the old epoch $2, so that a delayed copy of this call does nothing.
-- $1 worker, $2 epoch, $3 lease in ms
update gaia.worker
set epoch = epoch + 1, state = 'live', gone_at = null, gone_reason = null, lease_until = now() + gaia.from_ms($3),
    renewed_at = now(), busy = 0, not_stopping = '{}', are_results_resent = false
where id = $1 and epoch = $2
returning epoch;

-- name: releaseWorker
-- Ends the epoch of a worker that has drained. Jobs that it still owns can be claimed at once.
-- $1 worker, $2 epoch
update gaia.worker
set epoch = epoch + 1, state = 'gone', gone_at = now(), gone_reason = 'left', lease_until = now(), busy = 0
where id = $1 and epoch = $2 and state <> 'gone';

-- name: holdLiveness
-- Takes the advisory lock that shows that the worker is alive (its liveness lock). PostgreSQL releases it as soon as the worker's session
-- ends, so the leader notices a dead worker before its lease expires.
-- $1 lock class, $2 the low 32 bits of the worker's id
select pg_try_advisory_lock($1::int4, $2::int4) as held;

-- name: noteLivenessLock
-- Checks whether other sessions can see this worker's liveness lock, and stores the answer. If not, the leader relies on the lease alone.
-- $1 lock class, $2 worker
with seen as materialized (
    select exists (select from gaia.advisory_lock where class = $1::bigint and key = $2::bigint % 4294967296) as is_held
), noted as (
    update gaia.worker set has_lock = is_held from seen where id = $2 and has_lock <> is_held
)
select is_held from seen;

-- name: markSession
-- Checks with `SQL.findSession` that two connections reach the same database: the first one takes this lock. $1 a random number
select pg_advisory_lock($1::int8)::text;

-- name: findSession
-- Whether this connection reaches the same database as the one that ran `SQL.markSession`. If so, the lock is busy. $1 the same number
select not pg_try_advisory_xact_lock($1::int8) as is_found;

-- name: workerLiveness
-- Returns for each worker when it last renewed its lease, and whether it holds its liveness lock. `held` is also true in two other cases:
-- - The worker uses no lock, so only its lease counts.
-- - The worker has not renewed its lease since PostgreSQL restarted or failed over, which releases the locks of live workers too. We
--   ignore this case if the server's start time is in the future, because the clock was then set back.
-- $1 lock class
select id, epoch, name, renewed_at,
    not has_lock or renewed_at <= server.began and server.began <= now()
        or exists (select from gaia.advisory_lock where class = $1::bigint and key = worker.id % 4294967296) as held,
    gaia.to_ms(lease_until - renewed_at) as lease_ms
from gaia.worker, gaia.serving_since() as server (began)
where state <> 'gone'
order by id;

-- name: endEpoch
-- The leader ends the epoch of a worker that seems dead. We check again that its lease was not renewed or its liveness lock is free.
-- $1 worker, $2 epoch, $3 lock class, $4 term, $5 the last renewal if the lease has expired, or null to require a free liveness lock
update gaia.worker
set epoch = epoch + 1, state = 'gone', gone_at = now(), gone_reason = 'lost', busy = 0
where id = $1 and epoch = $2 and state <> 'gone' and exists (select from gaia.leader where term = $4)
  and (renewed_at = $5
    or has_lock and not exists (select from gaia.advisory_lock where class = $3::bigint and key = worker.id % 4294967296))
returning id;

-- name: orphaned
-- Finds the 'recheck' rows of jobs whose worker's epoch has ended, and makes them due, so that the leader publishes those jobs again. It
-- runs in every round of the leader, because such a row can be added just after the epoch ends. Locked rows wait for the next round.
-- $1 term
update gaia.scheduled_job set due_at = now()
where ctid = any (array(
    select recheck.* from gaia.rechecked_epoch owner, lateral (
        select ctid from gaia.scheduled_job where worker = owner.worker and epoch = owner.epoch and due_at > now() and reason = 'recheck'
        order by due_at for update skip locked) recheck
    where not gaia.epoch_lives(owner.worker, owner.epoch) and exists (select from gaia.leader where term = $1)))
returning 1;

-- name: postponeRechecks
-- Postpones 'recheck' rows that are nearly due, if their jobs still run on a live worker. Publishing such a job again would be useless.
-- $1 term, $2 the time until the next recheck in ms
update gaia.scheduled_job set due_at = now() + gaia.from_ms($2::int8)
where ctid = any (array(
    select recheck.* from gaia.rechecked_epoch owner, lateral (
        select ctid from gaia.scheduled_job recheck
        where worker = owner.worker and epoch = owner.epoch and reason = 'recheck'
          and due_at > now() and due_at < now() + gaia.from_ms($2::int8 / 3)
          and exists (
            select from gaia.job_by_key(recheck.subsystem, recheck.key) job
            where (job.state, job.worker, job.epoch) = ('running', owner.worker, owner.epoch))
        order by due_at for update skip locked) recheck
    where gaia.epoch_lives(owner.worker, owner.epoch) and exists (select from gaia.leader where term = $1)));
