-- How the leader removes from the backlog what no worker will settle.

-- name: sweptSubsystems
-- The subsystems that have used the backlog.
select subsystem from gaia.backlog_clock order by subsystem;

-- name: sweepBacklog
-- No row: the term has ended.
-- $1 term, $2 subsystem
select gaia.sweep_backlog($2) from gaia.leader where term = $1;

-- name: endedInBacklog
-- Jobs that have ended without a worker, and still have a row that no worker has taken. It finds them while their results wait for the
-- broker.
-- $1 at most
select a.subsystem, a.key
from gaia.scheduled_job a
cross join lateral (select state from gaia.backlog where key = a.key and subsystem = a.subsystem and taken_at is null offset 0) b
where a.reason = 'answer' and exists (
    select from gaia.job j
    where j.subsystem = a.subsystem and j.key = a.key and j.finished_at is not null
      and not (b.state in ('blocked', 'behind') and gaia.blocks_group(j))
    offset 0)
limit $1;

-- name: settleEnded
-- Removes the rows of ended jobs that no worker has taken. A job that has failed blocks its group instead.
-- $1 term, $2 subsystem, $3 keys
select gaia.settle($2, $3, null, true)::text from gaia.leader where term = $1;
