-- The worker is about to run this job and nothing else. If the worker is lost now, the job is to blame.
-- $1 subsystem, $2 key, $3 token
update gaia.job set alone = true
where subsystem = $1 and key = $2 and token = $3 and state = 'running'
returning key
