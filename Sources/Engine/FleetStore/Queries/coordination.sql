-- Locks and limits that the fleet shares. The rules are in Schema/locks.sql and Schema/limits.sql.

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

-- name: limitRules
-- The limits that each worker keeps in memory: the rules, and the closed names with the remaining time.
-- $1 the most of each
(select r.name, r.rate, r.burst, r.concurrency, null::float8 as closed_ms from gaia.limit_rule r order by r.name limit $1)
union all
(select c.name, null, null, null, (extract(epoch from c.until - clock_timestamp()) * 1000)::float8
from gaia.limit_closed c where c.until > clock_timestamp() order by c.until desc limit $1);

-- name: limitTake
-- Units of rates for the jobs that wait in one worker.
-- $1 worker, $2 epoch; one array per column: $3 name, $4 rule, $5 units that the first waiting job still needs,
-- $6 how long it can wait in ms, $7 further units that are welcome, $8 units returned
select name, answer, units, ahead_ms, rate, pause_ms from gaia.limit_take($1, $2, $3, $4, $5, $6, $7, $8);

-- name: limitShare
-- Permits for the jobs that run and wait in one worker.
-- $1 worker, $2 epoch, $3 turn; one array per column: $4 name, $5 rule, $6 used, $7 wanted
select name, answer, permits from gaia.limit_share($1, $2, $3, $4, $5, $6, $7);

-- name: limitSet
-- $1 name, $2 rate, $3 burst, $4 concurrency
select gaia.limit_set($1, $2, $3, $4)::text;

-- name: limitWarning
-- $1 name
select gaia.limit_warning(r) from gaia.limit_rule r where r.name = $1;

-- name: limitRemove
-- $1 name
select gaia.limit_remove($1) as removed;

-- name: limitClose
-- Closes names for a while. All calls use the same order, so that two of them cannot deadlock.
-- $1 names, $2 for how many ms, $3 why
select count(gaia.limit_close(c.name, c.pause_ms * interval '1 millisecond', $3)::text) as closed
from (select * from unnest($1::text[], $2::int8[]) as c (name, pause_ms) order by 1) c;

-- name: limitOpen
-- $1 name
select gaia.limit_open($1) as opened;

-- name: limitList
-- For `gaia limit list`: the limits, names that are closed, and names that are in use or that jobs wait for.
-- $1 the most rows
with permit as (
    select p.name, sum(p.held) filter (where gaia.lock_lives(p.worker, p.epoch, null)) as held,
        sum(greatest(0, p.wanted - p.held)) filter (where gaia.lock_lives(p.worker, p.epoch, null)) as short
    from gaia.limit_permit p
    group by p.name
), bucket as (
    select b.name, b.rule, b.recent * exp(-least(600, greatest(0, extract(epoch from clock_timestamp() - b.at))) / 10) / 10 as used
    from gaia.limit_bucket b
), running as (
    -- The jobs that count against the limits of subsystems, types and subjects.
    select n.name, count(*) as held
    from gaia.backlog b
    cross join lateral (values (null, null), (b.type, null), (null, b.subject)) as scope (type, subject)
    cross join lateral gaia.limit_name(b.subsystem, scope.type, scope.subject) as n (name)
    where b.taken_at is not null and scope.subject is distinct from ''
    group by n.name
), known as (
    select r.name from gaia.limit_rule r
    union select p.name from permit p
    union select b.name from bucket b where b.used > 0.001 and exists (select from gaia.limit_rule r where r.name = b.rule)
    union select c.name from gaia.limit_closed c where c.until > clock_timestamp()
    union select w.name from gaia.limit_wait w where exists (select from gaia.backlog b where b.limit_name = w.name and b.state = 'limited')
    union select n.name from running n where exists (select from gaia.limit_rule r where r.name = any (gaia.limit_patterns(n.name)))
)
select k.name, r.rate, r.burst, r.concurrency, coalesce(p.held, n.held, 0)::int8 as held, coalesce(p.short, 0)::int8 as short,
    coalesce(b.used, 0)::float8 as used,
    case when c.until > clock_timestamp() then c.until end as closed_until,
    case when c.until > clock_timestamp() then c.reason end as reason,
    (select count(*) from (
        select from gaia.backlog j where j.limit_name = k.name and j.state = 'limited'
        union all
        select from gaia.backlog j
        where k.name ~ '^(subsystem|type)\.[^*]*$' and j.subsystem = split_part(k.name, '.', 2) and j.state = 'ready'
          and (k.name like 'subsystem.%' or j.type = substr(k.name, 6))
        union all
        select from gaia.backlog j
        where k.name like 'subject.%' and j.subsystem = split_part(k.name, '.', 2) and j.state = 'ready'
          and j.subject = substring(k.name from '^subject\.[^.]*\.(.+)$')
        limit 100000) j) as waiting,
    case when r.name is not null then gaia.limit_warning(r) end as warning
from (
    select k.name from known k order by not exists (select from gaia.limit_rule r where r.name = k.name), k.name limit $1
) k
left join running n on n.name = k.name
left join gaia.limit_rule r on r.name = k.name
left join permit p on p.name = k.name
left join bucket b on b.name = k.name
left join gaia.limit_closed c on c.name = k.name
order by r.name is null, k.name;

-- name: awaitLimits
-- Makes jobs wait for limits in the backlog. Only jobs that this transaction has completed count, so a fenced or repeated completion
-- changes nothing. $1 subsystems, $2 keys, $3 names of limits, $4 units, $5 pauses in ms
select gaia.await_limits(w.subsystem, w.keys, w.names, w.units, w.pauses)
from (
    select n.subsystem, array_agg(n.key) as keys, array_agg(n.name) as names, array_agg(n.units::float8) as units,
        array_agg(n.pause_ms * interval '1 millisecond') as pauses
    from unnest($1::text[], $2::text[], $3::text[], $4::bigint[], $5::bigint[]) as n (subsystem, key, name, units, pause_ms)
    cross join lateral (
        select from gaia.job j
        where j.subsystem = n.subsystem and j.key = n.key and j.state || '' = 'queued' and j.xmin = pg_current_xact_id()::xid
        offset 0
    ) j
    group by n.subsystem
    order by n.subsystem
) w;
