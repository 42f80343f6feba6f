-- How a job begins to wait in a step, and how the leader wakes jobs. See waking.functions.sql.

-- name: suspend :count
-- Decides when to wake the jobs whose attempts ended to wait in a step. Run it after `SQL.complete`, in the same transaction.
select gaia.begin_wait(subsystem, key, token)
from unnest(@subsystems::text[], @keys::text[], @tokens::int8[]) as given (subsystem, key, token);

-- name: followWakes :optional
-- null: failure
with round as materialized (select gaia.follow_wakes(@limit) as outcome from gaia.leader where term = @term)
select (outcome).followed, (outcome).has_more, (outcome).failure from round;
