-- Whether a follower is connected to the broker: see follower-ready.sql.
-- $1 lock class
select exists (
    select from pg_locks k
    where k.locktype = 'advisory' and k.granted and k.objsubid = 2
      and k.database = (select oid from pg_database where datname = current_database())
      and k.classid::bigint = $1::bigint and k.objid = 2)
