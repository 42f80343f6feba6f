-- The leases of workers: a worker registers, renews and releases its own, and the leader ends those that have expired.

-- name: registerWorker :one
-- returns: WorkerEpoch
-- null: @release
-- Adds a worker and begins its first epoch.
insert into gaia.worker (
    name, host, process_id, version, subsystems, slots, mode, release, types, types_hash, unserved, lease_until, has_lock)
values (
    @name, @host, @process_id, @version, @subsystems, @slots, @mode, @release, @types::text::jsonb, gaia.text_hash(@types::text),
    @unserved::text::jsonb, now() + gaia.from_ms(@lease_ms::int8), @has_lock)
returning id as worker, epoch;

-- name: renewWorker :count
-- Renews a lease. No row: the epoch has ended, and other workers may have claimed its jobs.
-- @not_stopping: the jobs whose handlers do not stop.
update gaia.worker
set lease_until = now() + gaia.from_ms(@lease_ms::int8), renewed_at = now(), busy = @busy, state = @state, load = @load::jsonb,
    not_stopping = @not_stopping, rates = @rates::jsonb
where id = @worker and epoch = @epoch and state <> 'gone';

-- name: restoreWorker :count
-- null: @release
-- A running worker's row can be missing or out of date, because it was deleted or a backup was restored. We store the row as 'gone', with
-- the last epoch that the worker knows. So the worker's next epoch is higher than all its earlier ones.
insert into gaia.worker (
    name, host, process_id, version, subsystems, slots, mode, release, types, types_hash, unserved, id, epoch, state, lease_until, gone_at,
    gone_reason)
values (
    @name, @host, @process_id, @version, @subsystems, @slots, @mode, @release, @types::text::jsonb, gaia.text_hash(@types::text),
    @unserved::text::jsonb, @worker, @last_epoch, 'gone', now(), now(), 'left')
on conflict (id) do update set epoch = excluded.epoch, state = 'gone' where worker.epoch < excluded.epoch;

-- name: epochOf :one
select epoch from gaia.worker where id = @worker;

-- name: beginEpoch :optional
-- Begins a worker's next epoch after its last one has ended. We require the old epoch, so that a delayed copy of this call does nothing.
update gaia.worker
set epoch = epoch + 1, state = 'live', gone_at = null, gone_reason = null, lease_until = now() + gaia.from_ms(@lease_ms::int8),
    renewed_at = now(), busy = 0, not_stopping = '{}', are_results_resent = false
where id = @worker and epoch = @epoch
returning epoch;

-- name: releaseWorker :count
-- Ends the epoch of a worker that has drained. Jobs that it still owns can be claimed at once.
update gaia.worker
set epoch = epoch + 1, state = 'gone', gone_at = now(), gone_reason = 'left', lease_until = now(), busy = 0
where id = @worker and epoch = @epoch and state <> 'gone';

-- name: holdLiveness :one
-- Takes the advisory lock that shows that the worker is alive (its liveness lock). PostgreSQL releases it as soon as the worker's session
-- ends, so the leader notices a dead worker before its lease expires.
-- @key: the low 32 bits of the worker's id.
select pg_try_advisory_lock(@lock_class::int4, @key::int4) as held;

-- name: noteLivenessLock :one
-- Checks whether other sessions can see this worker's liveness lock, and stores the answer. If not, the leader relies on the lease alone.
with seen as materialized (
    select exists (select from gaia.advisory_lock where class = @lock_class::bigint and key = @worker::bigint % 4294967296) as is_held
), noted as (
    update gaia.worker set has_lock = is_held from seen where id = @worker and has_lock <> is_held
)
select is_held from seen;

-- name: markSession :count
-- Checks with `SQL.findSession` that two connections reach the same database: the first one takes this lock. @mark is a random number.
select pg_advisory_lock(@mark::int8)::text;

-- name: findSession :one
-- Whether this connection reaches the same database as the one that ran `SQL.markSession`. If so, the lock is busy.
select not pg_try_advisory_xact_lock(@mark::int8) as is_found;

-- name: workerLiveness :many
-- Returns for each worker when it last renewed its lease, and whether it holds its liveness lock. `held` is also true in two other cases:
-- - The worker uses no lock, so only its lease counts.
-- - The worker has not renewed its lease since PostgreSQL restarted or failed over, which releases the locks of live workers too. We
--   ignore this case if the server's start time is in the future, because the clock was then set back.
select id, epoch, name, renewed_at,
    not has_lock or renewed_at <= server.began and server.began <= now()
        or exists (select from gaia.advisory_lock where class = @lock_class::bigint and key = worker.id % 4294967296) as held,
    gaia.to_ms(lease_until - renewed_at) as lease_ms
from gaia.worker, gaia.serving_since() as server (began)
where state <> 'gone'
order by id;

-- name: endEpoch :count
-- null: @renewed_at
-- The leader ends the epoch of a worker that seems dead. We check again that its lease was not renewed or its liveness lock is free.
-- @renewed_at: the last renewal if the lease has expired, or null to require a free liveness lock.
update gaia.worker
set epoch = epoch + 1, state = 'gone', gone_at = now(), gone_reason = 'lost', busy = 0
where id = @worker and epoch = @epoch and state <> 'gone' and exists (select from gaia.leader where term = @term)
  and (renewed_at = @renewed_at
    or has_lock and not exists (select from gaia.advisory_lock where class = @lock_class::bigint and key = worker.id % 4294967296));

-- name: writable :one
-- Whether the database accepts writes. For a role that cannot write anyway we return true, so it later gets a clear permission error.
select current_setting('transaction_read_only') = 'off'
    or not coalesce(has_table_privilege(to_regclass('gaia.worker'), 'insert'), false) as writable;
