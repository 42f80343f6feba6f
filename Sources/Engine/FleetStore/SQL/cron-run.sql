-- $1 name, $2 id of the run, $3 whether to ignore the schedule's overlap
select * from gaia.cron_run($1, $2, $3)
