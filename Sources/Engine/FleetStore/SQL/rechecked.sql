-- The claims of an epoch that have a recheck. The leader adds one to each claim from before a failover or a restore.
-- $1 worker, $2 epoch
select j.subsystem, j.key, j.token
from gaia.scheduled_job a
cross join lateral (select * from gaia.job where subsystem = a.subsystem and key = a.key offset 0) j
where a.worker = $1 and a.epoch = $2 and j.state = 'running' and j.worker = $1 and j.epoch = $2
