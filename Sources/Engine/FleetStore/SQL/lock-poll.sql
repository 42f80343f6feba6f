-- Whether this request holds the lock now. $1 name, $2 number
select gaia.lock_poll($1, $2) as held
