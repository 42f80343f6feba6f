-- After release-worker.sql: offers the jobs of a worker that has left. No row: it did not leave in this epoch.
-- $1 worker, $2 epoch
select gaia.rescue_claims(id) from gaia.worker where id = $1 and epoch - 1 = $2 and lease_until = gone_at
