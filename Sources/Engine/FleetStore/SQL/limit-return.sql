-- Frees permits, unless the worker has reported on them again.
-- $1 worker, $2 epoch, $3 names, $4 numbers of the reports
delete from gaia.limit_permit
where worker = $1 and epoch = $2 and (name, turn) in (select * from unnest($3::text[], $4::int8[]))
