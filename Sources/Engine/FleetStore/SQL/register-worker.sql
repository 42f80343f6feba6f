-- Adds a worker and begins its first epoch.
-- $1 name, $2 host, $3 process id, $4 version, $5 subsystems, $6 slots, $7 lease in ms, $8 mode, $9 release, $10 types
insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until, mode, release, types, types_hash)
values ($1, $2, $3, $4, $5, $6, now() + $7 * interval '1 millisecond', $8, $9, $10::text::jsonb,
    sha256(convert_to($10::text, 'UTF8')))
returning id, epoch
