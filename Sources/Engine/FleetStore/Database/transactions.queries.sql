-- Statements that any transaction can use.

-- name: impatient :count
-- For the rest of this transaction, a statement fails if it must wait more than 10 ms for a lock.
select set_config('lock_timeout', '10ms', true);

-- name: patientCommit :count
-- Run this before the commit if you used `SQL.impatient`. A commit with NOTIFY waits for other such commits, which can take over 10 ms.
select set_config('lock_timeout', '1s', true);

-- name: commitLazily :count
-- Commits without waiting for the disk. Use it only if a crash can lose the changes without harm, or if a sweep repairs them.
select set_config('synchronous_commit', 'off', true);

-- name: now :one
select now();

-- name: ping :count
select 1;
