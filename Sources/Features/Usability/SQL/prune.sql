-- Deletes some old rows. Returns whether that was all.
-- $1 days, $2 days for snapshots
select usability.prune(now() - make_interval(days => $1), now() - make_interval(days => $2))
