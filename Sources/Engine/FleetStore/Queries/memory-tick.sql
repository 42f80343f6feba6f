-- The leader's periodic work for memories.

-- name: memoryTick
-- Enqueues jobs that embed memories. Returns the milliseconds until it is due again.
-- $1 term
select gaia.memory_tick() from gaia.leader where term = $1;
