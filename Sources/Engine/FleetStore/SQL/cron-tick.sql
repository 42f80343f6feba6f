-- $1 term, $2 name, $3 tick, $4 expression, $5 zone, $6 the following ticks in local time, $7 whether the schedule is hourly,
-- $8 the most ticks that wait
select * from gaia.cron_tick($1, $2, $3, $4, $5, $6::text[]::timestamp[], $7, $8)
