-- Units of rates for the jobs that wait in one worker.
-- $1 worker, $2 epoch; one array per column: $3 name, $4 rule, $5 units that the first waiting job still needs,
-- $6 how long it can wait in ms, $7 further units that are welcome, $8 units returned
select name, answer, units, ahead_ms, rate, pause_ms from gaia.limit_take($1, $2, $3, $4, $5, $6, $7, $8)
