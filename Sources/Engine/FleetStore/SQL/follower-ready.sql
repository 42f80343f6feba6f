-- A follower holds this shared lock while it is connected to the broker.
-- $1 lock class, $2 whether to take it or to release it
select case when $2 then pg_try_advisory_lock_shared($1::int4, 2) else pg_advisory_unlock_shared($1::int4, 2) end
