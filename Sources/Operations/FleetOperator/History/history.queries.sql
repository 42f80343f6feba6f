-- Writes and reads the history: see history.functions.sql. Times are seconds since 1970.

-- name: foldHistory :one
-- Moves entries from gaia.history_entry into the sums by minute, hour and day. One statement deletes and adds them, so each counts once.
with taken as (
    delete from gaia.history_entry
    where id = any (array(
        select id from gaia.history_entry where exists (select from gaia.leader where term = @term)
        order by id limit @at_most::int4 for update skip locked))
    returning *
), minutes as (
    select type, date_bin('1 minute', at, 'epoch') as at, sum(succeeded) as succeeded, sum(retried) as retried,
        sum(discarded) as discarded, sum(cancelled) as cancelled, sum(indeterminate) as indeterminate, sum(waits) as waits,
        sum(wait_s) as wait_s, sum(runs) as runs, sum(run_s) as run_s, gaia.sum_buckets(wait_buckets) as wait_buckets,
        gaia.sum_buckets(run_buckets) as run_buckets
    from taken
    group by 1, 2
), added as (
    insert into gaia.history as stored (
        step_s, at, scope, succeeded, retried, discarded, cancelled, indeterminate, waits, wait_s, runs, run_s, wait_buckets, run_buckets)
    select step_s, date_bin(step_s * interval '1 second', at, 'epoch'), scope, sum(succeeded), sum(retried), sum(discarded),
        sum(cancelled), sum(indeterminate), sum(waits), sum(wait_s), sum(runs), sum(run_s), gaia.sum_buckets(wait_buckets),
        gaia.sum_buckets(run_buckets)
    from minutes, unnest(array[60, 3600, 86400]) step_s,
        lateral (select type union select split_part(type, '.', 1) union select '*') scopes (scope)
    group by 1, 2, 3
    order by 1, 2, 3
    on conflict (step_s, at, scope) do update
    set succeeded = stored.succeeded + excluded.succeeded, retried = stored.retried + excluded.retried,
        discarded = stored.discarded + excluded.discarded, cancelled = stored.cancelled + excluded.cancelled,
        indeterminate = stored.indeterminate + excluded.indeterminate, waits = stored.waits + excluded.waits,
        wait_s = stored.wait_s + excluded.wait_s, runs = stored.runs + excluded.runs, run_s = stored.run_s + excluded.run_s,
        wait_buckets = coalesce(gaia.add_buckets(stored.wait_buckets, excluded.wait_buckets), stored.wait_buckets, excluded.wait_buckets),
        run_buckets = coalesce(gaia.add_buckets(stored.run_buckets, excluded.run_buckets), stored.run_buckets, excluded.run_buckets)
)
select count(*) from taken;

-- name: historyClock :one
-- Returns the database's time, and whether the view gaia.history_pending, which stops at 10,000 rows, shows all pending entries.
select now() as now, not exists (select from gaia.history_entry order by id desc offset 10000) as is_complete;

-- name: historySeries :many
-- null: wait_buckets, run_buckets
-- Returns the counts of one scope over time, for a chart. We look up each stored row by its key, so other types do not slow this down.
-- @scope: a type, a subsystem or '*'.
select at, succeeded, retried, discarded, cancelled, indeterminate, wait_buckets, wait_s, run_buckets, run_s
from generate_series(@since::int8, @until::int8 - 1, @step_seconds::int4) start
cross join lateral (
    select * from gaia.history where step_s = @step_seconds and at = to_timestamp(start) and scope = @scope::text limit 1) stored
union all
select date_bin(@step_seconds * interval '1 second', at, 'epoch'), sum(succeeded)::int8, sum(retried)::int8, sum(discarded)::int8,
    sum(cancelled)::int8, sum(indeterminate)::int8, null, sum(wait_s), null, sum(run_s)
from gaia.history_pending
where @scope in ('*', type, split_part(type, '.', 1)) and at >= to_timestamp(@since) and at < to_timestamp(@until)
  and waits + runs = 0
group by 1
union all
select at, succeeded, retried, discarded, cancelled, indeterminate, wait_buckets, wait_s, run_buckets, run_s
from gaia.history_pending
where @scope in ('*', type, split_part(type, '.', 1)) and at >= to_timestamp(@since) and at < to_timestamp(@until)
  and waits + runs > 0;

-- name: historyTotals :many
-- null: mean_wait, mean_run
-- Sums each type's counts over a period. The caller splits the period into consecutive ranges, such as some minutes and then whole hours.
-- The arrays have one element for each range. @step_seconds: the seconds per row (60, 3600 or 86400).
select scope, sum(succeeded)::int8 as succeeded, sum(retried)::int8 as retried, sum(discarded)::int8 as discarded,
    sum(cancelled)::int8 as cancelled, sum(indeterminate)::int8 as indeterminate,
    sum(wait_s) / nullif(sum(waits), 0)::float8 as mean_wait, sum(run_s) / nullif(sum(runs), 0)::float8 as mean_run
from (
    select stored.*
    from unnest(@step_seconds::int4[], @starts::int8[], @ends::int8[]) range (step_s, since, until)
    cross join lateral (
        select scope, succeeded, retried, discarded, cancelled, indeterminate, waits, wait_s, runs, run_s
        from gaia.history
        where step_s = range.step_s and at >= to_timestamp(range.since) and at < to_timestamp(range.until) and strpos(scope, '.') > 0
        offset 0) stored
    union all
    select type, succeeded, retried, discarded, cancelled, indeterminate, waits, wait_s, runs, run_s
    from gaia.history_pending
    where at >= to_timestamp((@starts::int8[])[1]) and at < to_timestamp((@ends::int8[])[cardinality(@ends::int8[])])
) rows
group by scope
order by scope collate "C";

-- name: releases :many
-- returns: JobHistory.Release
-- Lists the releases whose first worker has registered since a given time. For the scope '*', we use the earliest time in any subsystem.
-- @scope: a type, a subsystem or '*'.
select name, min(at) as at
from gaia.release
where @scope::text in ('*', subsystem) or subsystem = split_part(@scope, '.', 1)
group by name
having min(at) >= to_timestamp(@since::int8)
order by 2 desc, 1
limit 100;
