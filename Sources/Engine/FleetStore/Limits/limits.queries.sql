-- How workers use limits, and how operators set them.

-- name: limitRules :many
-- null: rate, burst, concurrency, closed_ms
-- The limits that each worker keeps in memory: the rules, and the closed names with the remaining time.
-- At most @limit rows of each kind.
(select name, rate, burst, concurrency, null::float8 as closed_ms from gaia.limit_rule order by name limit @limit)
union all
(select name, null, null, null, (extract(epoch from until - clock_timestamp()) * 1000)::float8
from gaia.limit_closed where until > clock_timestamp() order by until desc limit @limit);

-- name: limitTake :many
-- null: units, rate
-- Requests units of rate limits for the jobs that wait in one worker.
-- The arrays have the members of `UnitsRequest`.
select answer, units, ahead_ms / 1000 as ahead, rate, pause_ms
from gaia.limit_take(@worker, @epoch, @names, @firsts, @waits_milliseconds, @mores, @unused)
order by array_position(@names, name);

-- name: limitShare :many
-- null: permits, pause_ms
-- Reports how many permits of each concurrency limit a worker uses and wants, and returns how many it can use.
-- @turn is the number of this report.
select answer, permits, pause_ms from gaia.limit_share(@worker, @epoch, @turn, @names, @used, @wanted)
order by array_position(@names, name);

-- name: limitSet :count
-- null: @rate, @burst, @concurrency
select gaia.limit_set(@name, @rate, @burst, @concurrency);

-- name: limitRemove :one
select gaia.limit_remove(@name);

-- name: limitOpen :one
select gaia.limit_open(@name);

-- name: limitWarning :optional
-- null: warning
select gaia.limit_warning(rule) as warning from gaia.limit_rule rule where name = @name;

-- name: limitClose :count
-- Blocks the use of these limit names for a while. We sort the names, so that two calls cannot deadlock.
select count(gaia.limit_close(name, gaia.from_ms(pause_ms), @reason)::text) as closed
from (select * from unnest(@names::text[], @pauses_ms::int8[]) as given (name, pause_ms) order by name) sorted;

-- name: limitList :many
-- returns: LimitRecord
-- null: rate, burst, concurrency, warning, closed_until, reason
-- Lists, for `gaia limit list`, every name that has a rule, is closed, is in use, or has jobs waiting for it.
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
from (
    select name from known order by not exists (select from gaia.limit_rule where limit_rule.name = known.name), name limit @limit) listed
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
