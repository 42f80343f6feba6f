-- The latest skipped ticks of a schedule.
-- $1 name, $2 how many
select tick, reason, job from gaia.cron_skip where name = $1 order by tick desc limit $2
