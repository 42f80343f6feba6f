-- The locks that an epoch holds or waits for.
-- $1 worker, $2 epoch
select name, request, true as is_held from gaia.lock where worker = $1 and epoch = $2
union all
select name, request, false from gaia.lock_waiter where worker = $1 and epoch = $2
