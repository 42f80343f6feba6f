-- How workers, services and operators use locks.

-- name: lockEnter :many
-- null: token
-- A worker requests locks.
select request, answer, token from gaia.lock_enter(@worker, @epoch, @names, @requests, @holders, @waits_ms);

-- name: lockLook :many
-- returns: SQL.LockEnterRow
-- null: token
-- A worker reads the state of its waiting requests.
select request, answer, token from gaia.lock_look(@worker, @epoch, @names, @requests);

-- name: lockLeave :many
-- null: heir, heir_token
-- A worker releases locks, and withdraws requests.
select request, answer, heir, heir_token from gaia.lock_leave(@worker, @epoch, @names, @requests);

-- name: lockQueue :one
-- Joins the queue for a lock, for a holder that is not a fleet worker.
select gaia.lock_queue(@name, @holder, gaia.from_ms(@lease_ms), gaia.from_ms(@wait_ms)) as number;

-- name: lockPoll :one
select gaia.lock_poll(@name, @number);

-- name: lockRelease :one
select gaia.lock_release(@name, @token);

-- name: lockRenew :one
-- Renews the lease from now on.
select gaia.lock_renew(@name, @token, gaia.from_ms(@lease_ms)) as held;

-- name: lockForce :optional
-- returns: RevokedLock
-- null: @token, worker, new_holder, new_token
-- An operator takes a lock away.
-- Without @token, we take it whoever holds it.
select forced.token, forced.holder, worker.name as worker, forced.acquired_at, heir_holder as new_holder, heir_token as new_token
from gaia.lock_force(@name, @token) forced
left join gaia.worker on worker.id = forced.worker;

-- name: lockList :many
-- returns: LockRecord
-- null: @name, worker, until
-- Lists the locks. `live` is false if the holder is gone: that lock is free, although its row has not been removed yet.
-- Without @name, we list all.
select lock.name, lock.token, lock.holder, worker.name as worker, lock.acquired_at, coalesce(lock.expires_at, worker.lease_until) as until,
    gaia.lock_lives(lock.worker, lock.epoch, lock.expires_at) as live,
    (select count(*) from gaia.lock_waiter waiter where waiter.name = lock.name) as waiters
from gaia.lock
left join gaia.worker on worker.id = lock.worker
where @name::text is null or lock.name = @name
order by lock.name
limit @limit;

-- name: lockOwned :many
-- not null: request
-- Lists the locks that a worker holds or waits for in this epoch.
select name, request, true as is_held from gaia.lock where worker = @worker and epoch = @epoch
union all
select name, request, false from gaia.lock_waiter where worker = @worker and epoch = @epoch;
