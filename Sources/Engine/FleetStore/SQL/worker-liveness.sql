-- For each worker: when it last renewed its lease, and whether it holds its liveness lock. A restart of the server or a failover
-- releases all these locks while the workers live on. So a lock counts as held until its worker has renewed the lease with this
-- server. If the server seems to have started in the future, its clock was set back. A pull worker has no such lock: only its
-- lease counts.
-- $1 lock class
select w.id, w.epoch, w.name, w.renewed_at,
    w.mode = 'pull' or w.renewed_at <= server.began and server.began <= now() or exists (
        select from pg_locks l
        where l.locktype = 'advisory' and l.granted and l.objsubid = 2
          and l.database = (select oid from pg_database where datname = current_database())
          and l.classid::bigint = $1::bigint and l.objid::bigint = w.id % 4294967296) as held,
    (extract(epoch from w.lease_until - w.renewed_at) * 1000)::int8 as lease_ms, w.mode = 'pull' as is_pull
from gaia.worker w, (select greatest(pg_postmaster_start_time(), pg_last_xact_replay_timestamp()) as began) server
where w.state <> 'gone'
order by w.id
