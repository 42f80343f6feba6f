-- The election of the leading dispatcher, and its term.

-- name: takeLeadership
-- Tries to take the leader's lock. One dispatcher holds it until its session ends.
-- $1 lock class
select pg_try_advisory_lock($1::int4, 1) as held;

-- name: followerReady
-- A follower holds this shared lock while it is connected to the broker.
-- $1 lock class, $2 whether to take it or to release it
select case when $2 then pg_try_advisory_lock_shared($1::int4, 2) else pg_advisory_unlock_shared($1::int4, 2) end;

-- name: followers
-- The followers that are connected to the broker: see `SQL.followerReady`.
-- $1 lock class, $2 whether to end their sessions
select case when $2 then pg_terminate_backend(k.pid) end
from pg_locks k
where k.locktype = 'advisory' and k.granted and k.objsubid = 2
  and k.database = (select oid from pg_database where datname = current_database())
  and k.classid::bigint = $1::bigint and k.objid = 2;

-- name: beginTerm
-- Begins the term of a new leader. Writes of earlier leaders no longer match any row.
-- $1 name
insert into gaia.leader as l (term, name) values (1, $1)
on conflict (only_row) do update set term = l.term + 1, name = excluded.name, since = now(), renewed_at = now()
returning term;

-- name: renewTerm
-- Renews the leader's term. No row: another dispatcher leads. $1 term
update gaia.leader set renewed_at = now() where term = $1 returning term;

-- name: watchLeader
-- The session that holds the leader's lock, and the last renewal of its term. $1 lock class
select k.pid, l.term, l.renewed_at::text as renewed_at
from pg_locks k
left join gaia.leader l on true
where k.locktype = 'advisory' and k.granted and k.objsubid = 2
  and k.database = (select oid from pg_database where datname = current_database())
  and k.classid::bigint = $1::bigint and k.objid = 1;

-- name: depose
-- Ends the session of a leader that has not renewed its term, if it still holds the lock. Another dispatcher can then take the
-- lock.
-- $1 lock class, $2 session, $3 term
select pg_terminate_backend(k.pid) as ended
from pg_locks k
where k.locktype = 'advisory' and k.granted and k.objsubid = 2
  and k.database = (select oid from pg_database where datname = current_database())
  and k.classid::bigint = $1::bigint and k.objid = 1 and k.pid = $2
  and not exists (select from gaia.leader where term > $3);
