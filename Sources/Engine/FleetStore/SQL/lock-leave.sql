-- Releases locks and withdraws requests. The next request gets the lock in the same transaction.
-- $1 worker, $2 epoch, $3 names, $4 requests
select request, answer, heir, heir_token from gaia.lock_leave($1, $2, $3, $4)
