-- Fails unless the access token owns the worker and the epoch has not ended.
-- $1 access token, $2 worker, $3 epoch, or null for any
select name from gaia.check_pull_worker($1, $2, $3)
