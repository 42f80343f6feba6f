-- How workers use limits, and how operators set them.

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

-- name: limitOwned
-- The names whose permits an epoch uses or wants, with the number of its last report.
-- $1 worker, $2 epoch
select name, turn from gaia.limit_permit where worker = $1 and epoch = $2;

-- name: limitReturn
-- Frees permits, unless the worker has reported on them again.
-- $1 worker, $2 epoch, $3 names, $4 numbers of the reports
delete from gaia.limit_permit
where worker = $1 and epoch = $2 and (name, turn) in (select * from unnest($3::text[], $4::int8[]));
