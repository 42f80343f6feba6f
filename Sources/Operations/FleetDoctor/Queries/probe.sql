-- What the doctor reads from the database.

-- name: server :one
-- null: oldest_s, vanished_s
-- Settings and load of the server, this database and this session.
select current_setting('server_version_num')::int4 as version, pg_is_in_recovery() as standby,
    pg_encoding_to_char(d.encoding)::text as encoding, current_setting('fsync') = 'on' as fsync,
    current_setting('full_page_writes') = 'on' as full_page_writes,
    -- Our own session has changed it.
    (select reset_val from pg_settings where name = 'synchronous_commit') as synchronous_commit,
    current_setting('autovacuum') = 'on' as autovacuum,
    (select sum(numbackends) from pg_stat_database)::int4 as used,
    current_setting('max_connections')::int4 - current_setting('superuser_reserved_connections')::int4 as usable,
    (select numbackends from pg_stat_database s where s.datid = d.oid)::int4 as own_used, d.datconnlimit::int4 as own_limit,
    (
        select max(extract(epoch from clock_timestamp() - a.xact_start)) from pg_stat_activity a
        where a.datid = d.oid and a.pid <> pg_backend_pid() and a.backend_type = 'client backend'
    )::float8 as oldest_s,
    pg_has_role('pg_read_all_stats', 'usage') as sees_transactions,
    (
        -- With tcp_user_timeout (ms), the session ends with the first unanswered probe after that time, else with the last probe.
        select case
                when t.user_ms > 0 then greatest(t.idle + t.pause, t.user_ms / 1000.0)
                else t.idle + t.pause * t.probes
            end
        from (
            select current_setting('tcp_keepalives_idle')::float8 as idle,
                current_setting('tcp_keepalives_interval')::float8 as pause,
                current_setting('tcp_keepalives_count')::float8 as probes,
                (select setting::float8 from pg_settings where name = 'tcp_user_timeout') as user_ms
        ) t
        where exists (
            select from pg_stat_activity a
            where a.datid = d.oid and not inet '127.0.0.0/8' >>= a.client_addr and a.client_addr <> inet '::1'
        )
    )::float8 as vanished_s,
    coalesce(not inet '127.0.0.0/8' >>= inet_client_addr() and inet_client_addr() <> inet '::1', false) as remote,
    coalesce((select s.ssl from pg_stat_ssl s where s.pid = pg_backend_pid()), false) as encrypted,
    clock_timestamp() as clock
from pg_database d
where d.datname = current_database();

-- name: standbys :many
-- returns: DatabaseState.Standby
-- null: is_synchronous
-- The standbys that are connected, and whether commits wait for them. That is null if this role cannot see it.
select r.application_name || coalesce(' at ' || host(r.client_addr), '') as name,
    case when current_setting('synchronous_standby_names') = '' or current_setting('synchronous_commit') = 'local' then false
        else r.sync_state in ('sync', 'quorum') end as is_synchronous
from pg_stat_replication r
join pg_stat_activity a using (pid)
-- Logical replication connects to a database. Backups use the same protocol as standbys.
where a.datid is null and r.state is distinct from 'backup' and r.application_name not in ('pg_basebackup', 'pg_receivewal')
  and not pg_is_in_recovery()
order by name;

-- name: roles :many
-- returns: DatabaseState.Role
-- The roles of processes and monitors: the privileges that each has but does not need, and those that it lacks. A role
-- is recognised by the workers and the leader that use it, or by the end of its name.
with known as (
    select r.oid as role, p.part
    from (
        select role, case mode when 'intake' then 'web' else 'worker' end as part
        from gaia.worker where state <> 'gone' and mode <> 'remote' and lease_until > now()
        union
        select role, 'dispatcher' from gaia.leader where renewed_at > now() - interval '30 seconds'
    ) p
    join pg_roles r on r.rolname = p.role
    union
    select r.oid, substring(r.rolname from '_(worker|dispatcher|web|monitor)$')
    from pg_roles r
    where r.rolname ~ '_(worker|dispatcher|web|monitor)$' and not r.rolsuper and has_schema_privilege(r.oid, 'gaia', 'usage')
), tables as (
    select c.oid, c.relname, c.relowner from pg_class c
    where c.relnamespace = 'gaia'::regnamespace and c.relkind in ('r', 'p')
)
select r.rolname::text as name, k.part,
    case when r.rolsuper then array['is a superuser'] else array_remove(array[
        case when r.rolcreaterole then 'can create roles' end,
        case when r.rolcreatedb then 'can create databases' end,
        case when r.rolbypassrls then 'can bypass row security' end,
        case when has_database_privilege(r.oid, current_database(), 'create') then 'can create schemas' end,
        case when has_schema_privilege(r.oid, 'gaia', 'create') then 'can create tables in the schema gaia' end,
        case when exists (select from tables t where pg_has_role(r.oid, t.relowner, 'usage')) then 'owns tables of the fleet' end,
        case when k.part = 'monitor' and exists (
            select from tables t where has_table_privilege(r.oid, t.oid, 'insert, update, delete, truncate'))
            then 'can write to the ledger' end
    ], null) end as wide,
    array(
        select format('%s on %s', privilege, t.oid::regclass)
        from tables t
        cross join unnest(
            case when k.part = 'monitor' or t.relname = 'migration' then array['select']
                else array['select', 'insert', 'update', 'delete'] end) as privilege
        where not has_table_privilege(r.oid, t.oid, privilege)
        union all
        select format('usage on %s', c.oid::regclass) from pg_class c
        where c.relnamespace = 'gaia'::regnamespace and k.part <> 'monitor'
          -- Keep this order: has_sequence_privilege fails for anything that is not a sequence.
          and case when c.relkind = 'S' then not has_sequence_privilege(r.oid, c.oid, 'usage') else false end
        union all
        select format('execute on %s', p.oid::regprocedure) from pg_proc p
        where p.pronamespace = 'gaia'::regnamespace and p.prorettype <> 'trigger'::regtype and k.part <> 'monitor'
          and not has_function_privilege(r.oid, p.oid, 'execute')
        order by 1
    ) as missing,
    r.rolsuper as is_superuser
from known k
join pg_roles r on r.oid = k.role
order by name, part;
