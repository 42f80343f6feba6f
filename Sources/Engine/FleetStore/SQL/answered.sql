-- The broker has confirmed the results for these waiters. Deletes the waiters and the rechecks of their jobs.
-- $1 subsystems, $2 keys, $3 reply-to, $4 correlation ids
with answered as materialized (
    select * from unnest($1::text[], $2::text[], $3::text[], $4::text[]) as a (subsystem, key, reply_to, correlation_id)
    order by subsystem, key, reply_to, correlation_id
), locked as materialized (
    -- Waits only for a transaction that deletes one of the jobs, with its other rows.
    select from answered a
    join gaia.job j on j.subsystem = a.subsystem and j.key = a.key
    order by a.subsystem, a.key
    for key share of j
), rechecks as (
    delete from gaia.scheduled_job g using answered a
    where g.subsystem = a.subsystem and g.key = a.key and g.reason = 'recheck' and (select count(*) from locked) >= 0
    returning 1
)
delete from gaia.waiter w using answered a
where w.subsystem = a.subsystem and w.key = a.key and w.reply_to = a.reply_to and w.correlation_id = a.correlation_id
  -- gaia.job and gaia.scheduled_job are locked first.
  and (select count(*) from locked) + (select count(*) from rechecks) >= 0
