-- How the leader compares the queues with the ledger, and how workers check their claims after a failover.
--
-- A marker is a message that the leader sends through a job queue. When it arrives, every earlier message has left that queue. So a job
-- whose message is older than the marker, and which no worker has claimed or holds, has lost its message.

-- name: queueOpen :optional
-- Prepares a marker, a test message that the leader sends through a queue to find lost messages. Returns the marker's secret and time, and
-- whether to send it now. If the clock was set back, the times in gaia.queue are useless: we delete the queue's row, and return nothing.
-- @patience_ms: after this time we send a new marker although the last one has not arrived.
with reset as (
    delete from gaia.queue where subsystem = @subsystem and greatest(marked_at, passed_at) > clock_timestamp()
    returning 1
)
insert into gaia.queue (subsystem)
select @subsystem where not exists (select from reset)
on conflict (subsystem) do update set secret = queue.secret
returning secret, now() as time,
    marked_at is null or coalesce(passed_until >= marked_at, false) or marked_at < now() - gaia.from_ms(@patience_ms::int8) as is_due;

-- name: queueMarked :count
update gaia.queue set marked_at = @marker_time where subsystem = @subsystem;

-- name: queuePassed :count
-- Records that a marker (the leader's test message) has come out of the queue. So all messages that were published before it have left too.
update gaia.queue set passed_until = @marker_time, passed_at = now()
where subsystem = @subsystem and secret = @secret and @marker_time <= now() and @marker_time > coalesce(passed_until, '-infinity');

-- name: queueConfirm :one
-- A marker (the leader's test message) has come through a queue. Once all workers of that queue have reported which messages they hold, we
-- advance checked_until to the marker's time. If a worker ended before it reported, its messages are back in the queue, so we drop the
-- marker instead. Returns for how many queues we advanced checked_until.
with judged as materialized (
    select queue.subsystem, queue.passed_at, unreported.*
    from gaia.queue, lateral (
        select count(*) filter (where state <> 'gone') as silent, count(*) filter (where state = 'gone') as ended
        from gaia.worker
        where mode <> 'remote' and queue.subsystem = any (subsystems) and (reported_at between queue.passed_at and now()) is not true
          and (state <> 'gone' or gone_at >= queue.passed_at)) unreported
    where passed_until > coalesce(checked_until, '-infinity') and passed_at <= now()
), decided as (
    update gaia.queue
    set checked_until = case when ended = 0 then passed_until else checked_until end,
        passed_until = case when ended = 0 then passed_until end,
        marked_at = case when ended = 0 then marked_at end
    from judged
    where (queue.subsystem, queue.passed_at) = (judged.subsystem, judged.passed_at) and silent = 0
    returning ended
)
select count(*) from decided where ended = 0;

-- name: queueCompare :many
-- Looks for jobs whose message is lost. The state has no index, so each call scans a range of the table's pages. The verdicts:
-- - 'lost': a marker (the leader's test message) came through the queue, but the job's older message did not. We publish the job again.
-- - 'new': we do not know whether the job has a message, since its worker returned it or died. The next marker will show that.
-- - 'unchecked': the job has waited for a while, and no later marker has come through its queue yet.
-- - 'recheck': the job was claimed before a failover or a restore, so its completion may be lost. Its worker must confirm that it runs.
-- We skip locked jobs until the next scan. Returns for each queue how many jobs were lost, and how many need a marker.
-- @end_page: the page after the last. @wait_ms: how long a job waits before it needs a marker. @recheck_ms: when a 'recheck' row is due.
with judged as materialized (
    select subsystem, key, xmin as version, worker, epoch, is_plain, case
        when state = 'running' and exists (select from gaia.worker where id = job.worker and epoch = job.epoch and state <> 'gone')
        then case when token < (select token_floor from gaia.timeline order by id desc limit 1) then 'recheck' end
        -- `SQL.messagesSeen` sets this time less than 15 minutes ahead. A later time means that the clock was set back, so we ignore it.
        when message_seen_at is null or message_seen_at > now() + interval '15 minutes' then 'new'
        when message_seen_at < (select checked_until from gaia.queue where subsystem = job.subsystem and checked_until <= now()) then 'lost'
        when message_seen_at <= now() - gaia.from_ms(@wait_ms::int8) then 'unchecked' end as verdict
    from gaia.job
    where ctid >= format('(%s,0)', @first_page::int8)::tid and ctid < format('(%s,0)', @end_page::int8)::tid
      and finished_at is null and (not_before is null or not_before <= now())
), suspect as materialized (
    select * from judged
    where verdict in ('lost', 'new', 'recheck') and case
        -- Skip jobs that the backlog delivers, which need no message. Most jobs that wait are such jobs, so this test comes first.
        when verdict <> 'recheck' and not is_plain and (select needs_no_message from gaia.route_of(judged.subsystem, judged.key)) then false
        -- Remote workers never confirm their claims.
        when verdict = 'recheck' and exists (select from gaia.worker where id = judged.worker and mode = 'remote') then false
        else not exists (select from gaia.scheduled_by_key(judged.subsystem, judged.key)) end
), locked as materialized (
    select suspect.* from suspect, lateral (
        select from gaia.job where subsystem = suspect.subsystem and key = suspect.key and xmin = suspect.version
        for no key update skip locked) unchanged
), noted as (
    update gaia.job
    set message_seen_at = case verdict when 'recheck' then message_seen_at else now() end, is_plain = job.is_plain and verdict <> 'recheck'
    from locked
    where job.subsystem = locked.subsystem and job.key = locked.key and (verdict <> 'recheck' or locked.is_plain)
), scheduled as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason, worker, epoch)
    select subsystem, key, now(), 'scheduled', null, null from locked where verdict = 'lost'
    union all
    select subsystem, key, now() + gaia.from_ms(@recheck_ms::int8), 'recheck', worker, epoch from locked where verdict = 'recheck'
    on conflict (subsystem, key) do nothing
), found as materialized (
    select subsystem, count(*) filter (where verdict = 'lost') as lost, count(*) filter (where verdict <> 'lost') as unchecked
    from (
        select subsystem, verdict from locked where verdict <> 'recheck'
        union all
        select subsystem, verdict from judged where verdict = 'unchecked'
    ) verdicts
    group by subsystem
), counted as (
    update gaia.queue
    set lost_at = now(), lost_jobs = found.lost + case when lost_at > now() - interval '1 hour' then lost_jobs else 0 end
    from found
    where queue.subsystem = found.subsystem and found.lost > 0
)
select subsystem, lost, unchecked from found;

-- name: messagesSeen :count
-- A worker holds the messages of these jobs, or has moved them out of their queue. We record that, so that the leader does not count them
-- as lost. If @absence_ms is 0, we save writes: we update only jobs last seen before the latest marker that came through. We skip locked
-- jobs.
-- @absence_ms: for how long the messages stay out of the queue.
update gaia.job set message_seen_at = now() + gaia.from_ms(@absence_ms::int8)
from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key), lateral (
    select from gaia.job stored
    where subsystem = given.subsystem and key = given.key and finished_at is null
      and (@absence_ms::int8 > 0 or message_seen_at < (select passed_until from gaia.queue where subsystem = stored.subsystem))
    for no key update skip locked) locked
where job.subsystem = given.subsystem and job.key = given.key;

-- name: messagesReported :count
-- null: @since_return_ms
-- Records that a worker has reported which messages it holds. If it has returned messages to a queue since the leader's marker (a test
-- message) came through, those are now neither held nor lost, so we drop the marker. The 2 s allow for passed_at being recorded late.
-- @reported_at: the time from `SQL.server`. @since_return_ms: the time since it last returned messages, if it has.
with voided as (
    update gaia.queue set passed_until = null, marked_at = null
    from gaia.worker
    where worker.id = @worker and queue.subsystem = any (worker.subsystems) and passed_until > coalesce(checked_until, '-infinity')
      and passed_at - interval '2 seconds' < now() - gaia.from_ms(@since_return_ms::int8)
)
update gaia.worker set reported_at = @reported_at where id = @worker;

-- name: messagesHeld :count
-- Records that a worker holds messages from these queues. Their jobs may not be in the ledger yet.
update gaia.queue set held_at = now()
where subsystem = any (array(select subsystem from gaia.queue where subsystem = any (@subsystems::text[]) order by subsystem for update));

-- name: queuesChecked :many
-- Picks the queues through which a marker has come that was sent at the given time or later, and whose workers have reported since.
-- `is_held`: one of them still held messages.
select subsystem, (held_at >= asked_at) is true as is_held
from unnest(@subsystems::text[], @times::timestamptz[]) as given (subsystem, asked_at) join gaia.queue using (subsystem)
where checked_until between asked_at and now();

-- name: doubtWorkers :count
-- null: @subsystems
-- Flags the workers whose messages the broker may have lost. If such a worker dies within @span_ms, the leader publishes its last results
-- again.
-- @subsystems: null for all.
update gaia.worker set doubted_until = greatest(doubted_until, now() + gaia.from_ms(@span_ms::int8))
where id = any (array(
    select id from gaia.worker
    where mode = 'push' and coalesce(subsystems && @subsystems::text[], true) and not are_results_resent
      and (state <> 'gone' or gone_at > now() - interval '10 minutes')
    order by id
    for no key update));

-- name: resendResults :count
-- If a worker dies before it publishes a result, the broker delivers the job's message again, and the next worker publishes the result. But
-- if the broker has lost the dead worker's messages, we cannot tell which results are missing. So we publish its latest @unsettled_max
-- results of each subsystem again. We scan gaia.job only if there is such a worker. If one of its jobs is locked, later calls try again,
-- until ten minutes after the worker ended. Returns one row for each result.
-- @unsettled_max: the most messages that a worker can have from one queue.
with dead as materialized (
    select id, renewed_at, gone_at from gaia.worker
    where gone_reason = 'lost' and renewed_at <= doubted_until
      and exists (select from gaia.leader where term = @term)
    order by id
    for no key update
), recent as materialized (
    select worker, subsystem, key, row_number() over (partition by worker, subsystem order by finished_at desc) as position
    from gaia.job
    -- The condition on ctid is always true. It makes PostgreSQL scan the table's pages in order instead of going through job_pkey.
    where exists (select from dead) and ctid >= '(0,0)' and worker = any (array(select id from dead))
      and finished_at > (select renewed_at from dead where id = job.worker) - interval '2 minutes'
), tried as materialized (
    select recent.worker, recent.subsystem, recent.key, locked.key is null as is_skipped
    from recent
    left join lateral (
        select key from gaia.job where subsystem = recent.subsystem and key = recent.key and finished_at is not null
        for no key update skip locked) locked on true
    where recent.position <= @unsettled_max
), done as (
    update gaia.worker set doubted_until = null, are_results_resent = true
    where id = any (array(
        select id from dead where gone_at < now() - interval '10 minutes' or id not in (select worker from tried where is_skipped)))
)
select gaia.publish_now(subsystem, key)::text from tried where not is_skipped;

-- name: server :one
-- null: report_at
-- Each worker polls this. It returns three columns:
-- - a text that changes with each failover, restore or restart.
-- - a time, if the leader waits for this worker to report which messages it holds. The worker sends that time with its report. It is
--   500 ms in the past, because messages that left the queue just now may not have reached the worker yet.
-- - the subsystems whose queues must be read into the ledger before a bulk action can count its jobs.
select server::text, (
    select moment
    from gaia.worker, gaia.queue, (select now() - interval '500 milliseconds' as moment) report
    where worker.id = @worker and queue.subsystem = any (worker.subsystems) and passed_until > coalesce(checked_until, '-infinity')
      and passed_at <= moment and (worker.reported_at between passed_at and now()) is not true
    limit 1) as report_at,
    array(select subsystem from gaia.queues_to_store()) as unread
from gaia.server;

-- name: checkTimeline :optional
-- returns: TimelineChange
-- Records a failover, a restore or a restart of the database, if there was one since the last call. Returns it if it can have lost commits.
select cause, lost_since, noticed_at from gaia.check_timeline() where cause not in ('first', 'restart');

-- name: rechecked :many
-- returns: ClaimID
-- Returns the jobs that the ledger shows as running in this epoch, but that the worker may not really run. The worker must check them:
-- - jobs with a 'recheck' row, such as the leader adds after a failover or a restore.
-- - jobs that were taken from the backlog over 5 s ago. They have no message, so the broker would never deliver them again.
select job.subsystem, job.key, job.token
from gaia.scheduled_job recheck, gaia.job_by_key(recheck.subsystem, recheck.key) job
where recheck.worker = @worker and recheck.epoch = @epoch and job.state = 'running' and job.worker = @worker and job.epoch = @epoch
union
select job.subsystem, job.key, job.token
from gaia.picks_of(@worker) entry, gaia.job_by_key(entry.subsystem, entry.key) job
where entry.taken_at not between now() - interval '5 seconds' and now()
  and job.state = 'running' and job.worker = @worker and job.epoch = @epoch;

-- name: abandon :count
-- The worker has completed these jobs, but the database has lost the completions and shows them as 'running'. We move them to epoch 0,
-- which never lives, and have them published again. So they are treated like the jobs of a lost worker, but no crash is counted. We skip
-- locked jobs until the worker's next check.
with locked as materialized (
    select claimed.* from unnest(@subsystems::text[], @keys::text[], @tokens::int8[]) as given (subsystem, key, token), lateral (
        select subsystem, key from gaia.job
        where subsystem = given.subsystem and key = given.key and token = given.token and state = 'running'
        for no key update skip locked) claimed
), abandoned as (
    update gaia.job set epoch = 0 from locked where job.subsystem = locked.subsystem and job.key = locked.key
)
select gaia.publish_now(subsystem, key)::text from locked;

-- name: requireServer :one
-- Fails the transaction unless the ledger is on each of these servers. Returns the current one.
select gaia.require_server(@servers);

-- name: lostJobs :many
-- Picks the jobs that the ledger does not have, and that existed while a failover, a restore or a crash may have lost commits.
-- @times: a time at which each job existed, in ms since 1970.
select number
from unnest(@subsystems::text[], @keys::text[], @times::int8[]) with ordinality as given (subsystem, key, time_ms, number),
    to_timestamp(time_ms / 1000.0) as moment
where not exists (select from gaia.job_by_key(given.subsystem, given.key))
  and (gaia.may_have_lost(moment)
    or exists (select from gaia.timeline where cause = 'crash' and moment between lost_since - interval '1 second' and noticed_at));

-- name: noteVanished :count
insert into gaia.vanished (kind, name, at)
select distinct kind, name, now() from unnest(@kinds::text[], @names::text[]) as given (kind, name) order by kind, name
on conflict (kind, name) do update set at = excluded.at;

-- name: beginTimeline :count
select case when not exists (select from gaia.timeline) then (select count(*) from gaia.check_timeline()) end;

-- name: storingTimes :many
-- null: until
-- not null: since
-- When a job was stored. The rows with an `until` are the times from which the ledger has lost commits in the week before that.
select created_at as since, null::timestamptz as until from gaia.job_by_key(@subsystem, @key)
union all
select lost_since, noticed_at from gaia.job_by_key(@subsystem, @key) as job
join gaia.timeline on lost_since < noticed_at and noticed_at > job.created_at - interval '7 days' and not is_orderly;

-- name: jobPages :one
-- The number of pages in the job table.
select pg_relation_size('gaia.job') / current_setting('block_size')::int8;
