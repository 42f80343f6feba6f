-- The running jobs of a worker that were cancelled. Requests of the last minutes are enough, because each claim reads the
-- requests too. The few requests are read first, then their jobs by key. With one join, PostgreSQL would read every job, because
-- it made the plan while all tables were small.
-- $1 worker, $2 epoch
with requests as materialized (
    select subsystem, key, reason
    from gaia.cancellation
    where requested_at > now() - interval '10 minutes'
)
select j.subsystem, j.key, c.reason
from requests c
cross join lateral (
    select * from gaia.job where subsystem = c.subsystem and key = c.key offset 0
) j
where j.state = 'running' and j.worker = $1 and j.epoch = $2
