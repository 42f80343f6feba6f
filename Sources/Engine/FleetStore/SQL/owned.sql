-- The tokens under which an epoch owns these jobs.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys
select j.subsystem, j.key, j.token
from unnest($3::text[], $4::text[]) as n (subsystem, key)
cross join lateral (select * from gaia.job where subsystem = n.subsystem and key = n.key offset 0) j
where j.state = 'running' and j.worker = $1 and j.epoch = $2
