-- How the leader removes from the backlog what no worker will settle.

-- name: sweptSubsystems
-- The subsystems that have used the backlog.
select subsystem from gaia.backlog_clock order by subsystem;

-- name: sweepBacklog
-- No row: the term has ended.
-- $1 term, $2 subsystem
select gaia.sweep_backlog($2) from gaia.leader where term = $1;

-- name: endedInBacklog
-- Jobs that have ended without a worker, for example by a cancellation, and still have a row in the backlog. We find them through the
-- scheduled rows that publish their results.
-- $1 at most
select answer.subsystem, answer.key
from gaia.scheduled_job answer, gaia.backlog_by_key(answer.subsystem, answer.key) entry
where answer.reason = 'answer' and entry.taken_at is null and exists (
    select from gaia.job_by_key(entry.subsystem, entry.key) job
    where job.finished_at is not null and not (entry.state in ('blocked', 'behind') and gaia.blocks_group(job)))
limit $1;

-- name: settleEnded
-- Removes the rows of ended jobs that no worker has taken. A job that has failed blocks its group instead.
-- $1 term, $2 subsystem, $3 keys
select gaia.settle($2, $3, null, true)::text from gaia.leader where term = $1;
