-- The state of the fleet for `gaia top`, which reads it every second. So no count goes beyond $2 rows.
-- $1 lock class, $2 the most to count
select
    l.term, l.name, extract(epoch from now() - l.since)::float8 as since_seconds,
    exists (
        select from pg_locks k
        where k.locktype = 'advisory' and k.granted and k.objsubid = 2
          and k.database = (select oid from pg_database where datname = current_database())
          and k.classid::bigint = $1::bigint and k.objid = 1) as leads,
    (select count(*) from (select from gaia.scheduled_job limit $2) a)::int8 as scheduled_jobs,
    (select count(*) from (select from gaia.scheduled_job where due_at <= now() limit $2) a)::int8 as overdue,
    coalesce((select extract(epoch from now() - min(due_at)) from gaia.scheduled_job where due_at <= now()), 0)::float8 as overdue_seconds,
    (select count(*) from (select from gaia.scheduled_job where reason = 'held' limit $2) a)::int8 as held,
    (select count(*) from (select from gaia.discarded_job limit $2) d)::int8 as discarded_jobs,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state = 'blocked' order by 1, 2 limit $2) b)::int8
        as blocked_jobs,
    (select subsystem || '/' || key from gaia.dependency where state = 'blocked' order by subsystem, key limit 1) as blocked_job,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'intake')::int8 as workers,
    (select count(*) from pg_stat_activity where datname = current_database())::int8 as sessions,
    current_setting('max_connections')::int8 as sessions_max, pg_is_in_recovery() as is_standby,
    -- The setting of a role, such as that of the monitor, says nothing about the fleet's sessions.
    (select setting = 'on' and source in ('database', 'configuration file', 'command line')
        from pg_settings where name = 'default_transaction_read_only') as is_read_only,
    t.cause, t.lost_since, t.noticed_at
from (select) one
left join gaia.leader l on true
left join (
    -- A later crash must not hide a failover or a restore.
    select * from gaia.timeline where lost_since is not null and noticed_at > now() - interval '1 day'
    order by cause = 'crash', lost_since
    limit 1
) t on true
