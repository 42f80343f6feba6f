-- Tries to take the leader's lock. One dispatcher holds it until its session ends.
-- $1 lock class
select pg_try_advisory_lock($1::int4, 1) as held
