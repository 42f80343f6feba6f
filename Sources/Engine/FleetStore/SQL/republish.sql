-- Has the leader publish one job again, whether or not its message is lost. No row: the job needs no message now.
-- $1 subsystem, $2 key
select gaia.publish_now(subsystem, key)::text
from (
    select subsystem, key from gaia.job j
    where subsystem = $1 and key = $2 and finished_at is null and (not_before is null or not_before <= now())
      and not (state = 'running' and gaia.lock_lives(worker, epoch, null))
      and not exists (select from gaia.offer o where o.subsystem = $1 and o.key = $2)
      and not exists (select from gaia.pull_claim c where c.subsystem = $1 and c.key = $2)
    for no key update
) j
