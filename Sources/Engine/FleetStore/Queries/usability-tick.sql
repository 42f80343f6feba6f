-- The leader's periodic work for the schema usability.

-- name: usabilityTick
-- Snapshots, escalation and the next review of learners. Returns the milliseconds until it is due again.
-- $1 term
select usability.tick() from gaia.leader where term = $1;
