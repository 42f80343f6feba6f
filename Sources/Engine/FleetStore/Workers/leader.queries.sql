-- The election of the leading dispatcher, and its term.

-- name: takeLeadership :one
-- Tries to take the leader's advisory lock, which lasts until the session ends. Returns false while a dispatcher leads without the lock.
select case when exists (select from gaia.leader where is_leased) then false else pg_try_advisory_lock(@lock_class::int4, 1) end as held;

-- name: beginTerm :optional
-- null: @ended_term, @payload_bytes_max
-- Begins a new leader's term, after which the writes of earlier leaders have no effect. Returns no row if another dispatcher was faster.
-- @ended_term: null if the dispatcher holds the leader's lock. If it leads without the lock: the term that `SQL.endedTerm` returned.
insert into gaia.leader (term, name, is_leased, payload_bytes_max) values (1, @name, @ended_term::int8 is not null, @payload_bytes_max)
on conflict (only_row) do update
set term = leader.term + 1, name = excluded.name, since = now(), renewed_at = now(), is_leased = excluded.is_leased,
    lacks_broker = false, role = excluded.role, payload_bytes_max = excluded.payload_bytes_max
where @ended_term::int8 is null or leader.term = @ended_term::int8 and not leader.is_leased
returning term;

-- name: endedTerm :optional
-- Returns the last term if nobody leads now, and no row if a dispatcher leads.
select coalesce((select term from gaia.leader), 0) as term
where not exists (select from gaia.leader where is_leased)
  and not exists (select from gaia.advisory_lock where class = @lock_class::bigint and key = 1);

-- name: renewTerm :count
-- Renews the leader's term. No row: the term has ended.
-- @is_leased: whether it leads without the lock.
update gaia.leader set renewed_at = now(), lacks_broker = @lacks_broker where term = @term and is_leased = @is_leased;

-- name: watchLeader :optional
-- returns: LeaderLiveness
-- Returns the session that holds the leader's lock, and when the leader last renewed its term. No row if nobody leads.
select coalesce(pid, 0) as session, coalesce(term, 0) as term, coalesce(renewed_at::text, '') as renewed_at,
    lacks_broker is true as lacks_broker
from (select) one
left join gaia.leader on true
left join gaia.advisory_lock on class = @lock_class::bigint and key = 1
where pid is not null or leader.is_leased;

-- name: depose :count
-- Removes the leader, so that another dispatcher can lead: ends its database session or its lease. Does nothing if a newer term has begun.
with ended as (
    update gaia.leader set is_leased = false, lacks_broker = false where term = @term and (is_leased or lacks_broker) returning true
)
select * from ended
union all
select pg_terminate_backend(pid)
from gaia.advisory_lock
where class = @lock_class::bigint and key = 1 and pid = @session and not exists (select from gaia.leader where term > @term);

-- name: recentLoss :one
-- Whether a dispatcher has noticed a failover or a restore of the database within this time.
select exists (
    select from gaia.timeline
    where cause in ('failover', 'restore') and noticed_at between now() - @within_ms::int8 * interval '1 millisecond' and now());
