-- How workers use limits, and how operators set them.

-- name: limitRules
-- The limits that each worker keeps in memory: the rules, and the closed names with the remaining time.
-- $1 the most rows of each kind
(select name, rate, burst, concurrency, null::float8 as closed_ms from gaia.limit_rule order by name limit $1)
union all
(select name, null, null, null, (extract(epoch from until - clock_timestamp()) * 1000)::float8
from gaia.limit_closed where until > clock_timestamp() order by until desc limit $1);

-- name: limitTake
-- Requests units of rate limits for the jobs that wait in one worker.
-- $1 worker, $2 epoch; one array per column: $3 name, $4 units that the first waiting job still needs, $5 how long it can wait in ms,
-- $6 extra units that the worker could use, $7 unused units that it gives back
select answer, units, ahead_ms, rate, pause_ms from gaia.limit_take($1, $2, $3, $4, $5, $6, $7) order by array_position($3, name);

-- name: limitShare
-- Reports how many permits of each concurrency limit a worker uses and wants, and returns how many it can use.
-- $1 worker, $2 epoch, $3 the number of this report; one array per column: $4 name, $5 used, $6 wanted
select answer, permits, pause_ms from gaia.limit_share($1, $2, $3, $4, $5, $6) order by array_position($4, name);

-- name: limitWarning
-- $1 name
select gaia.limit_warning(rule) from gaia.limit_rule rule where name = $1;

-- name: limitClose
-- Blocks the use of these limit names for a while. We sort the names, so that two calls cannot deadlock.
-- $1 names, $2 for how many ms, $3 why
select count(gaia.limit_close(name, gaia.from_ms(pause_ms), $3)::text) as closed
from (select * from unnest($1::text[], $2::int8[]) as given (name, pause_ms) order by name) sorted;

-- name: limitList
-- Lists, for `gaia limit list`, every name that has a rule, is closed, is in use, or has jobs waiting for it.
-- $1 the most rows
with permit as (
    select name, sum(held) filter (where gaia.epoch_lives(worker, epoch)) as held,
        sum(greatest(0, wanted - held)) filter (where gaia.epoch_lives(worker, epoch)) as short
    from gaia.limit_permit
    group by name
), bucket as (
    select name, rule, gaia.bucket_recent(recent, at, now()) / 10 as used from gaia.limit_bucket
), running as (
    -- Counts the running backlog jobs for each subsystem, type and subject limit.
    select applied.name, count(*) as held
    from gaia.backlog entry, gaia.limits_of_job(entry.subsystem, entry.type, entry.subject) applied
    where entry.taken_at is not null
    group by applied.name
), known as (
    select name from gaia.limit_rule
    union select name from permit
    union select name from bucket where used > 0.001 and exists (select from gaia.limit_rule where limit_rule.name = bucket.rule)
    union select name from gaia.limit_closed where until > clock_timestamp()
    union select name from gaia.limit_wait where exists (select from gaia.backlog where limit_name = limit_wait.name and state = 'limited')
    union select name from running where exists (select from gaia.limit_rule where name = any (gaia.limit_patterns(running.name)))
)
select listed.name, rule.rate, rule.burst, rule.concurrency, coalesce(permit.held, running.held, 0)::int8 as held,
    coalesce(permit.short, 0)::int8 as short, coalesce(bucket.used, 0)::float8 as used,
    case when closed.until > clock_timestamp() then closed.until end as closed_until,
    case when closed.until > clock_timestamp() then closed.reason end as reason,
    (select count(*) from (
        select from gaia.backlog where limit_name = listed.name and state = 'limited'
        union all
        select from gaia.backlog
        where listed.name ~ '^(subsystem|type)\.[^*]*$' and subsystem = split_part(listed.name, '.', 2) and state = 'ready'
          and (listed.name like 'subsystem.%' or type = substr(listed.name, 6))
        union all
        select from gaia.backlog
        where listed.name like 'subject.%' and subsystem = split_part(listed.name, '.', 2) and state = 'ready'
          and subject = substring(listed.name from '^subject\.[^.]*\.(.+)$')
        limit 100000) entry) as waiting,
    case when rule.name is not null then gaia.limit_warning(rule.*) end as warning
from (select name from known order by not exists (select from gaia.limit_rule where limit_rule.name = known.name), name limit $1) listed
left join running on running.name = listed.name
left join gaia.limit_rule rule on rule.name = listed.name
left join permit on permit.name = listed.name
left join bucket on bucket.name = listed.name
left join gaia.limit_closed closed on closed.name = listed.name
order by rule.name is null, listed.name;

-- name: limitOwned :many
-- Lists the names whose permits a worker uses or wants in this epoch, each with the number of the worker's last report on it.
select name, turn from gaia.limit_permit where worker = @worker and epoch = @epoch;

-- name: limitReturn :count
-- Frees the permits that limitOwned has found, unless the worker has sent a new report on them since.
delete from gaia.limit_permit
where worker = @worker and epoch = @epoch and (name, turn) in (select * from unnest(@names::text[], @turns::int8[]));
