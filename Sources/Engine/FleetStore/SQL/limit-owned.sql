-- The names whose permits an epoch uses or wants, with the number of its last report.
-- $1 worker, $2 epoch
select name, turn from gaia.limit_permit where worker = $1 and epoch = $2
