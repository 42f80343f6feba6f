-- Finds what stops the ledger as a whole. These statements read none of its tables, so they also work while those are locked.

-- name: tableLock :optional
-- returns: TableLock
-- A session that keeps others from writing to tables of the fleet, as VACUUM FULL and CREATE INDEX do. One that only waits for such a lock
-- counts too, because everybody else queues up behind it.
select held.pid as process_id, coalesce(min(application_name), '') as application,
    string_agg(distinct nspname || '.' || relname, ', ') as tables, bool_and(granted) as is_granted
from pg_locks held
join pg_class on pg_class.oid = held.relation and relkind in ('r', 'p')
join pg_namespace on pg_namespace.oid = relnamespace and nspname = 'gaia'
left join pg_stat_activity session on session.pid = held.pid
where held.database = (select oid from pg_database where datname = current_database()) and held.pid is not null
  and mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
group by held.pid
order by bool_and(granted) desc, held.pid
limit 1;

-- name: littleMemory :count
-- For `SQL.spill`.
select set_config('work_mem', '64kB', true);

-- name: spill :count
-- Makes the server write a temporary file of some hundred kilobytes. No function tells how much space is free, and this works for a role
-- that can only read.
select count(*) from generate_series(1, 30000);
