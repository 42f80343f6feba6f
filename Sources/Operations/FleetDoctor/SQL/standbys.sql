-- The standbys that are connected, and whether commits wait for them. That is null if this role cannot see it.
select r.application_name || coalesce(' at ' || host(r.client_addr), '') as name,
    case when current_setting('synchronous_standby_names') = '' or current_setting('synchronous_commit') = 'local' then false
        else r.sync_state in ('sync', 'quorum') end as synchronous
from pg_stat_replication r
join pg_stat_activity a using (pid)
-- Logical replication connects to a database. Backups use the same protocol as standbys.
where a.datid is null and r.state is distinct from 'backup' and r.application_name not in ('pg_basebackup', 'pg_receivewal')
  and not pg_is_in_recovery()
order by name
