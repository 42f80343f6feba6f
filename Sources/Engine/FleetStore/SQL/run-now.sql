-- Ends the wait of a delayed job or a retry, but not of a job that waits for other jobs.
-- $1 subsystem, $2 key
with job as (
    update gaia.job j
    set not_before = now()
    where j.subsystem = $1 and j.key = $2 and j.state in ('scheduled', 'retrying') and j.not_before > now()
      and j.not_before < gaia.never()
      and exists (select from gaia.scheduled_job where subsystem = $1 and key = $2 and reason in ('scheduled', 'retry'))
    returning 1
)
update gaia.scheduled_job set due_at = now()
where subsystem = $1 and key = $2 and exists (select from job)
