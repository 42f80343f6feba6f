-- The leader uses these statements to clean up backlog rows that no worker will settle.

-- name: sweptSubsystems :many
-- The subsystems that have used the backlog.
select subsystem from gaia.backlog_clock order by subsystem;

-- name: sweepBacklog :optional
-- Takes back the deliveries of workers that are gone. Returns no row if the leader's term has ended.
select gaia.sweep_backlog(@subsystem) from gaia.leader where term = @term;

-- name: endedInBacklog :many
-- returns: JobIdentity
-- Finds jobs that have ended without a worker, for example by a cancellation, and still have a row in the backlog. Until its result is
-- published, such a job has an 'answer' row in gaia.scheduled_job, so we start from those rows.
select answer.subsystem, answer.key
from gaia.scheduled_job answer, gaia.backlog_by_key(answer.subsystem, answer.key) entry
where answer.reason = 'answer' and entry.taken_at is null and exists (
    select from gaia.job_by_key(entry.subsystem, entry.key) job
    where job.finished_at is not null and not (entry.state in ('blocked', 'behind') and gaia.blocks_group(job)))
limit @limit;
