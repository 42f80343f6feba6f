-- Requests many locks in one call. If a lock is taken, the request joins its queue. A repeated request gets the same answer.
-- $1 worker, $2 epoch, $3 names, $4 requests, $5 holders, $6 waits in ms (0: do not wait)
select request, answer, token from gaia.lock_enter($1, $2, $3, $4, $5, $6)
