-- Statements that any transaction can use.

-- name: impatient
-- The rest of this transaction waits only a moment for a lock.
select set_config('lock_timeout', '10ms', true);

-- name: patientCommit
-- Undoes `SQL.impatient`. A commit with NOTIFY waits for a lock that other commits hold while they write to the disk.
select set_config('lock_timeout', '1s', true);

-- name: commitLazily
-- This transaction does not wait for the disk. If a crash loses a pick or a settlement, gaia.sweep_backlog repairs that.
select set_config('synchronous_commit', 'off', true);

-- name: writable
-- Whether new connections can write. A role without the right to write gets true as well: its statements fail with a clearer error.
select current_setting('transaction_read_only') = 'off'
    or not coalesce(has_table_privilege(to_regclass('gaia.worker'), 'insert'), false) as writable;

-- name: now
select now();
