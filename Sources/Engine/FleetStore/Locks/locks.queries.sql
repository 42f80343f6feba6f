-- How workers, services and operators use locks.

-- name: lockQueue
-- Joins the queue for a lock, for a holder that is not a fleet worker. $1 name, $2 holder, $3 lease in ms, $4 wait in ms
select gaia.lock_queue($1, $2, gaia.from_ms($3), gaia.from_ms($4)) as number;

-- name: lockRenew
-- Renews the lease from now on. $1 name, $2 token, $3 lease in ms
select gaia.lock_renew($1, $2, gaia.from_ms($3)) as held;

-- name: lockForce
-- An operator takes a lock away. $1 name, $2 token, or null for any
select forced.token, forced.holder, worker.name as worker, forced.acquired_at, heir_token as new_token, heir_holder as new_holder
from gaia.lock_force($1, $2) forced
left join gaia.worker on worker.id = forced.worker;

-- name: lockList
-- Lists the locks. `live` is false if the holder is gone: that lock is free, although its row has not been removed yet.
-- $1 a name, or null for all; $2 the most rows
select lock.name, lock.token, lock.holder, worker.name as worker, lock.acquired_at, coalesce(lock.expires_at, worker.lease_until) as until,
    gaia.lock_lives(lock.worker, lock.epoch, lock.expires_at) as live,
    (select count(*) from gaia.lock_waiter waiter where waiter.name = lock.name) as waiters
from gaia.lock
left join gaia.worker on worker.id = lock.worker
where $1::text is null or lock.name = $1
order by lock.name
limit $2;

-- name: lockOwned :many
-- not null: request
-- Lists the locks that a worker holds or waits for in this epoch.
select name, request, true as is_held from gaia.lock where worker = @worker and epoch = @epoch
union all
select name, request, false from gaia.lock_waiter where worker = @worker and epoch = @epoch;
