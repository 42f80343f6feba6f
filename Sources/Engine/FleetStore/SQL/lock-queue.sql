-- Joins the queue for a lock, for a holder that is not a fleet worker. $1 name, $2 holder, $3 lease in ms, $4 wait in ms
select gaia.lock_queue($1, $2, $3 * interval '1 millisecond', $4 * interval '1 millisecond') as number
