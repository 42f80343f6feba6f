-- Asks all workers to renew their leases now, since a renewal reports what they have done.
-- $1 channel
select pg_notify($1, '')
