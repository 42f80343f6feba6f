-- After a commit whose answer was lost: which completions took effect? Only the owner of a claim can have ended the job.
-- $1 subsystems, $2 keys, $3 tokens, $4 workers, $5 epochs
select j.subsystem, j.key, j.state, j.attempt, j.finished_at
from gaia.job j
join unnest($1::text[], $2::text[], $3::int8[], $4::int8[], $5::int4[]) as o (subsystem, key, token, worker, epoch)
  on j.subsystem = o.subsystem and j.key = o.key and j.token = o.token and j.worker = o.worker and j.epoch = o.epoch
where j.state <> 'running'
