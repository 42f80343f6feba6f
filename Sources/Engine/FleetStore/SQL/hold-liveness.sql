-- Takes the worker's liveness lock in its own session. The server releases it as soon as the process dies, so a death is noticed
-- before the lease ends.
-- $1 lock class, $2 the low 32 bits of the worker's id
select pg_try_advisory_lock($1::int4, $2::int4) as held
