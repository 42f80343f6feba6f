-- The followers that are connected to the broker: see follower-ready.sql.
-- $1 lock class, $2 whether to end their sessions
select case when $2 then pg_terminate_backend(k.pid) end
from pg_locks k
where k.locktype = 'advisory' and k.granted and k.objsubid = 2
  and k.database = (select oid from pg_database where datname = current_database())
  and k.classid::bigint = $1::bigint and k.objid = 2
