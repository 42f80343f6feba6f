-- Takes a lock if it is free, for a holder that is not a fleet worker. $1 name, $2 holder, $3 lease in ms
select gaia.lock_try($1, $2, $3 * interval '1 millisecond') as token
