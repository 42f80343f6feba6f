-- The waiters of finished jobs. This runs in the completion's transaction, but with a new snapshot. So it sees every repeat that
-- was parked before. A job without waiters but with a recheck is returned too: the recheck is deleted after the
-- result was published, because it may stand in for the only delivery that is left.
-- $1 subsystems, $2 keys
with found as (
    select * from unnest($1::text[], $2::text[]) as f (subsystem, key)
)
select w.subsystem, w.key, w.reply_to, w.correlation_id
from gaia.waiter w
join found f on w.subsystem = f.subsystem and w.key = f.key
union all
select g.subsystem, g.key, null, ''
from gaia.scheduled_job g
join found f on g.subsystem = f.subsystem and g.key = f.key
where g.reason = 'recheck'
  and not exists (select from gaia.waiter w where w.subsystem = g.subsystem and w.key = g.key)
