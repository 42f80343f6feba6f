-- Looks at the unfinished jobs in some pages of the table, since the state has no index. Verdicts:
-- - 'lost': the job has no message. It is scheduled.
-- - 'new': it needs a message, since its worker returned it or died. The next marker shows whether it has one.
-- - 'unchecked': it has waited for a while, and no marker has passed its message yet.
-- - 'recheck': it was claimed before a failover or a restore, so its completion may be lost. Its worker gets a recheck.
-- Locked jobs are left to the next pass. Returns for each queue how many jobs were lost, and how many need a marker.
-- $1 first page, $2 page after the last, $3 how long a job waits before it needs a marker, in ms, $4 recheck after ms
with judged as materialized (
    select j.subsystem, j.key, j.urgent, j.xmin as version, case
        when j.state = 'running' and exists (
            select from gaia.worker w where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone')
        then case when j.token < (select token_floor from gaia.timeline order by id desc limit 1) then 'recheck' end
        -- A time that far ahead means that the clock was set back.
        when j.message_seen_at is null or j.message_seen_at > now() + interval '15 minutes' then 'new'
        when j.message_seen_at < (
            select checked_until from gaia.queue q where q.subsystem = j.subsystem and q.urgent = j.urgent and checked_until <= now())
        then 'lost'
        when j.message_seen_at <= now() - $3 * interval '1 millisecond' then 'unchecked' end as verdict
    from gaia.job j
    where j.ctid >= format('(%s,0)', $1::int8)::tid and j.ctid < format('(%s,0)', $2::int8)::tid
      and j.finished_at is null and (j.not_before is null or j.not_before <= now())
), locked as materialized (
    select n.*, j.worker, j.epoch
    from (
        select * from judged n
        where verdict in ('lost', 'new', 'recheck')
          -- These jobs need no message.
          and not exists (select from gaia.offer o where o.subsystem = n.subsystem and o.key = n.key)
          and not exists (select from gaia.scheduled_job a where a.subsystem = n.subsystem and a.key = n.key)
          and not exists (select from gaia.pull_claim c where c.subsystem = n.subsystem and c.key = n.key)
        offset 0
    ) n
    cross join lateral (
        select worker, epoch from gaia.job where subsystem = n.subsystem and key = n.key and xmin = n.version
        for no key update skip locked
    ) j
), noted as (
    update gaia.job j set message_seen_at = now()
    from locked l
    where j.subsystem = l.subsystem and j.key = l.key and l.verdict <> 'recheck'
), scheduled as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason, worker, epoch)
    select subsystem, key, now(), 'scheduled', null, null from locked where verdict = 'lost'
    union all
    select subsystem, key, now() + $4 * interval '1 millisecond', 'recheck', worker, epoch from locked where verdict = 'recheck'
    on conflict (subsystem, key) do nothing
), found as materialized (
    select subsystem, urgent, count(*) filter (where verdict = 'lost') as lost, count(*) filter (where verdict <> 'lost') as unchecked
    from (
        select subsystem, urgent, verdict from locked where verdict <> 'recheck'
        union all
        select subsystem, urgent, verdict from judged where verdict = 'unchecked'
    ) n
    group by subsystem, urgent
), counted as (
    update gaia.queue q
    set lost_at = now(), lost_jobs = f.lost + case when q.lost_at > now() - interval '1 hour' then q.lost_jobs else 0 end
    from found f
    where q.subsystem = f.subsystem and q.urgent = f.urgent and f.lost > 0
    returning pg_notify('gaia_scheduled_job', '')
)
select subsystem, urgent, lost, unchecked from found
