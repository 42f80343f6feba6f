-- How workers, services and operators use locks.

-- name: lockEnter
-- Requests many locks in one call. If a lock is taken, the request joins its queue. A repeated request gets the same answer.
-- $1 worker, $2 epoch, $3 names, $4 requests, $5 holders, $6 waits in ms (0: do not wait)
select request, answer, token from gaia.lock_enter($1, $2, $3, $4, $5, $6);

-- name: lockLook
-- The state of requests that wait. $1 worker, $2 epoch, $3 names, $4 requests
select request, answer, token from gaia.lock_look($1, $2, $3, $4);

-- name: lockLeave
-- Releases locks and withdraws requests. The next request gets the lock in the same transaction.
-- $1 worker, $2 epoch, $3 names, $4 requests
select request, answer, heir, heir_token from gaia.lock_leave($1, $2, $3, $4);

-- name: lockTry
-- Takes a lock if it is free, for a holder that is not a fleet worker. $1 name, $2 holder, $3 lease in ms
select gaia.lock_try($1, $2, $3 * interval '1 millisecond') as token;

-- name: lockQueue
-- Joins the queue for a lock, for a holder that is not a fleet worker. $1 name, $2 holder, $3 lease in ms, $4 wait in ms
select gaia.lock_queue($1, $2, $3 * interval '1 millisecond', $4 * interval '1 millisecond') as number;

-- name: lockPoll
-- Whether this request holds the lock now. $1 name, $2 number
select gaia.lock_poll($1, $2) as held;

-- name: lockRenew
-- Renews the lease from now on. $1 name, $2 token, $3 lease in ms
select gaia.lock_renew($1, $2, $3 * interval '1 millisecond') as held;

-- name: lockRelease
-- Releases a lock, or leaves its queue. $1 name, $2 token
select gaia.lock_release($1, $2) as released;

-- name: lockCheck
-- Guards the caller's transaction: fails with SQLSTATE LK001 if the token is out of date. $1 name, $2 token
select gaia.lock_check($1, $2);

-- name: lockForce
-- An operator takes a lock away. $1 name, $2 token, or null for any
select f.token, f.holder, w.name as worker, f.acquired_at, f.heir_token, f.heir_holder
from gaia.lock_force($1, $2) as f
left join gaia.worker w on w.id = f.worker;

-- name: lockList
-- All locks with a row. If the holder is gone, the lock is free, and its row will be taken over or deleted.
-- $1 a name, or null for all; $2 at most
select l.name, l.token, l.holder, w.name as worker, l.acquired_at, coalesce(l.expires_at, w.lease_until) as until,
    gaia.lock_lives(l.worker, l.epoch, l.expires_at) as live,
    (select count(*) from gaia.lock_waiter q where q.name = l.name) as waiters
from gaia.lock l
left join gaia.worker w on w.id = l.worker
where $1::text is null or l.name = $1
order by l.name
limit $2;

-- name: lockOwned
-- The locks that an epoch holds or waits for.
-- $1 worker, $2 epoch
select name, request, true as is_held from gaia.lock where worker = $1 and epoch = $2
union all
select name, request, false from gaia.lock_waiter where worker = $1 and epoch = $2;
