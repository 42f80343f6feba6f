-- Statements that any transaction can use.

-- name: impatient
-- The rest of this transaction waits only a moment for a lock.
select set_config('lock_timeout', '10ms', true);

-- name: patientCommit
-- Raises the lock timeout again before a commit. A commit with NOTIFY must wait for other such commits, which takes longer than 10 ms.
select set_config('lock_timeout', '1s', true);

-- name: commitLazily
-- Commits without waiting for the disk. We use it for changes to the backlog, which gaia.sweep_backlog repairs if a crash loses them.
select set_config('synchronous_commit', 'off', true);

-- name: writable
-- Whether the database accepts writes. We also return true for a role without write privileges, so that it gets a clearer error later.
select current_setting('transaction_read_only') = 'off'
    or not coalesce(has_table_privilege(to_regclass('gaia.worker'), 'insert'), false) as writable;

-- name: now
select now();
