-- $1 name, $2 rate, $3 burst, $4 concurrency
select gaia.limit_set($1, $2, $3, $4)::text
