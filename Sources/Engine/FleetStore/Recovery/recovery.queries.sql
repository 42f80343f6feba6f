-- How the leader compares the queues with the ledger, and how workers check their claims after a failover.

-- name: queueOpen
-- What is needed to publish a marker. If the clock was set back, the queue's times and its markers prove nothing any more.
-- $1 subsystem, $2 how long to wait for the last marker before the next is due, in ms
with reset as (
    delete from gaia.queue where subsystem = $1 and greatest(marked_at, passed_at) > clock_timestamp()
    returning 1
)
insert into gaia.queue as q (subsystem)
select $1 where not exists (select from reset)
on conflict (subsystem) do update set secret = q.secret
returning secret, now(),
    marked_at is null or coalesce(passed_until >= marked_at, false) or marked_at < now() - $2 * interval '1 millisecond';

-- name: queueMarked
-- $1 subsystem, $2 the marker's time
update gaia.queue set marked_at = $2 where subsystem = $1;

-- name: queuePassed
-- All messages that were published before a marker have left the queue.
-- $1 subsystem, $2 the marker's time, $3 its secret
update gaia.queue set passed_until = $2, passed_at = now()
where subsystem = $1 and secret = $3 and $2 <= now() and $2 > coalesce(passed_until, '-infinity');

-- name: queueConfirm
-- A marker counts when each worker of its queue has reported the messages that it holds. If a worker has ended without that, its
-- messages are in the queue again, and the marker proves nothing. Returns how many markers count now.
with judged as materialized (
    select q.subsystem, q.passed_at, s.*
    from gaia.queue q
    cross join lateral (
        select count(*) filter (where w.state <> 'gone') as silent, count(*) filter (where w.state = 'gone') as ended
        from gaia.worker w
        where w.mode <> 'remote' and q.subsystem = any (w.subsystems) and (w.reported_at between q.passed_at and now()) is not true
          and (w.state <> 'gone' or w.gone_at >= q.passed_at)
    ) s
    where q.passed_until > coalesce(q.checked_until, '-infinity') and q.passed_at <= now()
), decided as (
    update gaia.queue q
    set checked_until = case when j.ended = 0 then q.passed_until else q.checked_until end,
        passed_until = case when j.ended = 0 then q.passed_until end,
        marked_at = case when j.ended = 0 then q.marked_at end
    from judged j
    where (q.subsystem, q.passed_at) = (j.subsystem, j.passed_at) and j.silent = 0
    returning j.ended
)
select count(*) from decided where ended = 0;

-- name: queueCompare
-- Looks at the unfinished jobs in some pages of the table, since the state has no index. Verdicts:
-- - 'lost': the job has no message. It is scheduled.
-- - 'new': it needs a message, since its worker returned it or died. The next marker shows whether it has one.
-- - 'unchecked': it has waited for a while, and no marker has passed its message yet.
-- - 'recheck': it was claimed before a failover or a restore, so its completion may be lost. Its worker gets a recheck.
-- Locked jobs are left to the next pass. Returns for each queue how many jobs were lost, and how many need a marker.
-- $1 first page, $2 page after the last, $3 how long a job waits before it needs a marker, in ms, $4 recheck after ms
with judged as materialized (
    select j.subsystem, j.key, j.xmin as version, j.worker as owner, case
        when j.state = 'running' and exists (
            select from gaia.worker w where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone')
        then case when j.token < (select token_floor from gaia.timeline order by id desc limit 1) then 'recheck' end
        -- A time that far ahead means that the clock was set back.
        when j.message_seen_at is null or j.message_seen_at > now() + interval '15 minutes' then 'new'
        when j.message_seen_at < (
            select checked_until from gaia.queue q where q.subsystem = j.subsystem and checked_until <= now())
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
          and not exists (select from gaia.scheduled_job a where a.subsystem = n.subsystem and a.key = n.key offset 0)
          -- A remote worker does not look for rechecks.
          and case when verdict = 'recheck' then not exists (select from gaia.worker w where w.id = n.owner and w.mode = 'remote')
            else not gaia.is_delivered_by_backlog(n.subsystem, n.key) end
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
    select subsystem, count(*) filter (where verdict = 'lost') as lost, count(*) filter (where verdict <> 'lost') as unchecked
    from (
        select subsystem, verdict from locked where verdict <> 'recheck'
        union all
        select subsystem, verdict from judged where verdict = 'unchecked'
    ) n
    group by subsystem
), counted as (
    update gaia.queue q
    set lost_at = now(), lost_jobs = f.lost + case when q.lost_at > now() - interval '1 hour' then q.lost_jobs else 0 end
    from found f
    where q.subsystem = f.subsystem and f.lost > 0
)
select subsystem, lost, unchecked from found;

-- name: queueList
-- How far each queue was compared, and how many jobs it has lost lately.
select subsystem, checked_until, case when lost_at > now() - interval '1 hour' then lost_jobs else 0 end as lost_jobs
from gaia.queue
where subsystem <> 'ordered'
order by subsystem;

-- name: messagesSeen
-- The messages of these jobs exist, although they are not in their queue: a worker holds them, or has moved them. Most jobs are
-- not in the ledger yet, and only one that a marker could count as lost is written. Locked jobs are skipped.
-- $1 subsystems, $2 keys, $3 for how long the messages stay out of the queue, in ms
update gaia.job j set message_seen_at = now() + $3 * interval '1 millisecond'
from unnest($1::text[], $2::text[]) as n (subsystem, key)
cross join lateral (
    select from gaia.job h
    where h.subsystem = n.subsystem and h.key = n.key and h.finished_at is null
      and ($3 > 0 or h.message_seen_at < (
        select passed_until from gaia.queue q where q.subsystem = h.subsystem))
    for no key update skip locked
) locked
where j.subsystem = n.subsystem and j.key = n.key;

-- name: messagesReported
-- A worker has reported its messages. If it has returned some since a marker passed, they are in the queue again, and the marker
-- proves nothing. The two seconds are for the time from the marker's arrival until that was recorded.
-- $1 worker, $2 the time from `SQL.server`, $3 ms since it last returned messages, or null
with voided as (
    update gaia.queue q set passed_until = null, marked_at = null
    from gaia.worker w
    where w.id = $1 and q.subsystem = any (w.subsystems) and q.passed_until > coalesce(q.checked_until, '-infinity')
      and q.passed_at - interval '2 seconds' < now() - $3::int8 * interval '1 millisecond'
)
update gaia.worker set reported_at = $2 where id = $1;

-- name: doubtWorkers
-- The broker may have lost the messages that workers have received. See gaia.worker.doubted_until.
-- $1 subsystems, or null for all; $2 for how long, in ms
update gaia.worker set doubted_until = greatest(doubted_until, now() + $2 * interval '1 millisecond')
where id = any (array(
    select id from gaia.worker
    where mode = 'push' and coalesce(subsystems && $1::text[], true) and doubted_until is distinct from '-infinity'
      and (state <> 'gone' or gone_at > now() - interval '10 minutes')
    order by id
    for no key update));

-- name: resendResults
-- A worker's unacknowledged messages make sure that its results are published. If both are gone, nothing shows which results are
-- missing. So this schedules the last ones of each such worker: as many as it can have had messages. Only then does it read the
-- table of jobs. If one of those jobs is locked, later passes repeat this, for ten minutes after the worker has ended.
-- Returns one row for each result.
-- $1 term, $2 the most messages that a worker can have from one queue
with dead as materialized (
    select id, renewed_at, gone_at from gaia.worker
    where state = 'gone' and lease_until <> gone_at and renewed_at <= doubted_until
      and exists (select from gaia.leader where term = $1)
    order by id
    for no key update
), recent as materialized (
    select j.worker, j.subsystem, j.key,
        row_number() over (partition by j.worker, j.subsystem order by j.finished_at desc) as position
    from gaia.job j
    where exists (select from dead) and j.ctid >= '(0,0)' and j.worker = any (array(select id from dead))
      and j.finished_at > (select renewed_at from dead where id = j.worker) - interval '2 minutes'
), tried as materialized (
    select r.worker, r.subsystem, r.key, locked.key is null as is_skipped
    from recent r
    left join lateral (
        select key from gaia.job where subsystem = r.subsystem and key = r.key and finished_at is not null for no key update skip locked
    ) locked on true
    where r.position <= $2
), done as (
    update gaia.worker set doubted_until = '-infinity'
    where id = any (array(
        select id from dead where gone_at < now() - interval '10 minutes' or id not in (select worker from tried where is_skipped)))
)
select gaia.publish_now(subsystem, key)::text from tried where not is_skipped;

-- name: republish
-- Has the leader publish one job again, whether or not its message is lost. No row: the job needs no message now.
-- $1 subsystem, $2 key
select gaia.publish_now(subsystem, key)::text
from (
    select subsystem, key from gaia.job j
    where subsystem = $1 and key = $2 and (gaia.is_takeable(j) or payload_hash is null and not_before <= now())
      and not gaia.is_delivered_by_backlog($1, $2)
    for no key update
) j;

-- name: server
-- A text that changes with each failover, restore or restart. And a time, if a marker waits for this worker to report its
-- messages. It is a moment ago, because messages from before the marker can still be on their way. Then the subsystems of
-- gaia.unread_queue.
-- $1 worker
select s::text, (
    select moment
    from gaia.worker w, gaia.queue q, (select now() - interval '500 milliseconds' as moment) m
    where w.id = $1 and q.subsystem = any (w.subsystems) and q.passed_until > coalesce(q.checked_until, '-infinity')
      and q.passed_at <= moment and (w.reported_at between q.passed_at and now()) is not true
    limit 1),
    array(select subsystem from gaia.unread_queue)
from gaia.server s;

-- name: checkTimeline
-- Records a failover, a restore or a restart of the database, if there was one since the last call.
select cause, lost_since, noticed_at from gaia.check_timeline();

-- name: rechecked
-- The claims of an epoch that have a recheck. The leader adds one to each claim from before a failover or a restore. Picked jobs
-- have no message that could come back, so all are checked that have run for a while.
-- $1 worker, $2 epoch
select j.subsystem, j.key, j.token
from gaia.scheduled_job a
cross join lateral (select * from gaia.job where subsystem = a.subsystem and key = a.key offset 0) j
where a.worker = $1 and a.epoch = $2 and j.state = 'running' and j.worker = $1 and j.epoch = $2
union
select j.subsystem, j.key, j.token
from gaia.backlog b
cross join lateral (select * from gaia.job where subsystem = b.subsystem and key = b.key offset 0) j
where b.worker = $1 and b.taken_at not between now() - interval '5 seconds' and now()
  and j.state = 'running' and j.worker = $1 and j.epoch = $2;

-- name: abandon
-- The worker does not run these jobs: it has completed them, and the database has lost that. Gives them to epoch 0, which never
-- lives. So the rules for a lost worker apply, and no crash is counted. Locked jobs are left to the worker's next check.
-- $1 subsystems, $2 keys, $3 tokens
with locked as materialized (
    select j.*
    from unnest($1::text[], $2::text[], $3::int8[]) as n (subsystem, key, token)
    cross join lateral (
        select subsystem, key from gaia.job
        where subsystem = n.subsystem and key = n.key and token = n.token and state = 'running'
        for no key update skip locked
    ) j
), abandoned as (
    update gaia.job j set epoch = 0 from locked l where j.subsystem = l.subsystem and j.key = l.key
)
select gaia.publish_now(subsystem, key)::text from locked;
