-- All claims of pull workers, for the leader that watches their time limits.
-- $1 term
select subsystem, key, token, worker, epoch, extensions, limit_ms, deadline_ms
from gaia.pull_claim
where exists (select from gaia.leader where term = $1)
