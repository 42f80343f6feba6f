-- Adds the row of a running worker again if it is missing: deleted by hand or by retention, or not in a restored backup. It keeps
-- the last epoch, also if a restored row has an earlier one, so that the next one is higher.
-- $1 worker, $2 its last epoch, $3 name, $4 host, $5 process id, $6 version, $7 subsystems, $8 slots, $9 mode, $10 release,
-- $11 types
insert into gaia.worker (
    id, epoch, name, host, process_id, version, subsystems, slots, state, lease_until, gone_at, mode, release, types, types_hash)
values ($1, $2, $3, $4, $5, $6, $7, $8, 'gone', now(), now(), $9, $10, $11::text::jsonb,
    sha256(convert_to($11::text, 'UTF8')))
on conflict (id) do update set epoch = excluded.epoch, state = 'gone' where worker.epoch < excluded.epoch
