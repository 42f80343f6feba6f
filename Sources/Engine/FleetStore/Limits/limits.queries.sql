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

-- name: limitOwned :many
-- Lists the names whose permits a worker uses or wants in this epoch, each with the number of the worker's last report on it.
select name, turn from gaia.limit_permit where worker = @worker and epoch = @epoch;

-- name: limitReturn :count
-- Frees the permits that limitOwned has found, unless the worker has sent a new report on them since.
delete from gaia.limit_permit
where worker = @worker and epoch = @epoch and (name, turn) in (select * from unnest(@names::text[], @turns::int8[]));
