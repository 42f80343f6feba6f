-- The leases of workers: a worker registers, renews and releases its own, and the leader ends those that have expired.

-- name: registerWorker
-- Adds a worker and begins its first epoch.
-- $1 name, $2 host, $3 process id, $4 version, $5 subsystems, $6 slots, $7 lease in ms, $8 mode, $9 release, $10 types,
-- $11 has_lock, $12 unserved
insert into gaia.worker (
    name, host, process_id, version, subsystems, slots, lease_until, mode, release, types, types_hash, has_lock, unserved)
values ($1, $2, $3, $4, $5, $6, now() + $7 * interval '1 millisecond', $8, $9, $10::text::jsonb,
    sha256(convert_to($10::text, 'UTF8')), $11, $12::text::jsonb)
returning id, epoch;

-- name: renewWorker
-- Renews a lease. No row: the epoch has ended, and other workers may have claimed its jobs.
-- $1 worker, $2 epoch, $3 lease in ms, $4 busy slots, $5 state, $6 load by subsystem, $7 jobs whose handlers do not stop
update gaia.worker
set lease_until = now() + $3 * interval '1 millisecond', renewed_at = now(), busy = $4, state = $5, load = $6::jsonb, not_stopping = $7
where id = $1 and epoch = $2 and state <> 'gone'
returning epoch;

-- name: restoreWorker
-- Adds the row of a running worker again if it is missing: deleted by hand or by retention, or not in a restored backup. It keeps
-- the last epoch, also if a restored row has an earlier one, so that the next one is higher.
-- $1 worker, $2 its last epoch, $3 name, $4 host, $5 process id, $6 version, $7 subsystems, $8 slots, $9 mode, $10 release,
-- $11 types, $12 unserved
insert into gaia.worker (
    id, epoch, name, host, process_id, version, subsystems, slots, state, lease_until, gone_at, mode, release, types, types_hash,
    unserved)
values ($1, $2, $3, $4, $5, $6, $7, $8, 'gone', now(), now(), $9, $10, $11::text::jsonb,
    sha256(convert_to($11::text, 'UTF8')), $12::text::jsonb)
on conflict (id) do update set epoch = excluded.epoch, state = 'gone' where worker.epoch < excluded.epoch;

-- name: epochOf
-- $1 worker
select epoch from gaia.worker where id = $1;

-- name: beginEpoch
-- Begins a new epoch of a worker whose last one has ended. The row must still have the epoch $2, so a late copy changes nothing.
-- $1 worker, $2 epoch, $3 lease in ms
update gaia.worker
set epoch = epoch + 1, state = 'live', gone_at = null, lease_until = now() + $3 * interval '1 millisecond',
    renewed_at = now(), busy = 0, not_stopping = '{}', doubted_until = nullif(doubted_until, '-infinity')
where id = $1 and epoch = $2
returning epoch;

-- name: releaseWorker
-- Ends the epoch of a worker that has drained. Jobs that it still owns can be claimed at once.
-- $1 worker, $2 epoch
update gaia.worker
set epoch = epoch + 1, state = 'gone', gone_at = now(), lease_until = now(), busy = 0
where id = $1 and epoch = $2 and state <> 'gone';

-- name: holdLiveness
-- Takes the worker's liveness lock in its own session. The server releases it as soon as the process dies, so a death is noticed
-- before the lease ends.
-- $1 lock class, $2 the low 32 bits of the worker's id
select pg_try_advisory_lock($1::int4, $2::int4) as held;

-- name: noteLivenessLock
-- A worker that is alive records whether the leader can see its lock.
-- $1 lock class, $2 worker
with seen as materialized (
    select exists (select from gaia.advisory_lock where class = $1::bigint and key = $2::bigint % 4294967296) as is_held
), noted as (
    update gaia.worker set has_lock = is_held from seen where id = $2 and has_lock <> is_held
)
select is_held from seen;

-- name: markSession
-- With `SQL.findSession`, shows whether two connections lead to the same database on the same server. $1 a random number
select pg_advisory_lock($1::int8)::text;

-- name: findSession
select not pg_try_advisory_xact_lock($1::int8) as is_found;

-- name: workerLiveness
-- For each worker: when it last renewed its lease, and whether it holds its liveness lock. A restart of the server or a failover
-- releases all these locks while the workers live on. So a lock counts as held until its worker has renewed the lease with this
-- server. If the server seems to have started in the future, its clock was set back. For a worker without a lock, only its
-- lease counts.
-- $1 lock class
select w.id, w.epoch, w.name, w.renewed_at,
    not w.has_lock or w.renewed_at <= server.began and server.began <= now()
        or exists (select from gaia.advisory_lock k where k.class = $1::bigint and k.key = w.id % 4294967296) as held,
    (extract(epoch from w.lease_until - w.renewed_at) * 1000)::int8 as lease_ms, w.mode = 'remote' as is_remote
from gaia.worker w, (select greatest(pg_postmaster_start_time(), pg_last_xact_replay_timestamp()) as began) server
where w.state <> 'gone'
order by w.id;

-- name: endEpoch
-- The leader ends the epoch of a worker that is gone, unless the worker has renewed its lease meanwhile.
-- $1 worker, $2 epoch, $3 lock class, $4 term, $5 its last renewal if that is too old; if null, its liveness lock must be free
update gaia.worker w
set epoch = w.epoch + 1, state = 'gone', gone_at = now(), busy = 0
where w.id = $1 and w.epoch = $2 and w.state <> 'gone'
  and exists (select from gaia.leader where term = $4)
  and (w.renewed_at = $5
    or w.has_lock and not exists (select from gaia.advisory_lock k where k.class = $3::bigint and k.key = w.id % 4294967296))
returning w.id;

-- name: orphaned
-- Makes parked deliveries due when the epoch that they wait for has ended. This runs in every round, not only when an epoch ends,
-- because a statement that was running at that time may have parked another one. The rows are found by the index on `worker`. The
-- sum `due_at + interval '0'` keeps the planner from using the index on time, which leads to all delayed jobs. Rows that another
-- statement has locked are left to the next round.
-- $1 term
update gaia.scheduled_job
set due_at = now()
where ctid = any (array(
    select a.ctid
    from gaia.scheduled_job a
    where a.worker is not null and a.reason = 'recheck' and a.due_at + interval '0' > now()
      and exists (select from gaia.leader where term = $1)
      and not gaia.epoch_lives(a.worker, a.epoch)
    for update of a skip locked))
returning 1;
