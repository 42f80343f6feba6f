-- Begins a new epoch of a worker whose last one has ended.
-- $1 worker, $2 lease in ms
update gaia.worker
set epoch = epoch + 1, state = 'live', gone_at = null, lease_until = now() + $2 * interval '1 millisecond',
    renewed_at = now(), busy = 0, doubted_until = nullif(doubted_until, '-infinity')
where id = $1
returning epoch
