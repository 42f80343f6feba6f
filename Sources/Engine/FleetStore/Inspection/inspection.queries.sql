-- Reads jobs and the state of the fleet, for people and for metrics.

-- name: jobShow
-- All columns of one job. $1 subsystem or null for any, $2 key
select j.subsystem, j.key, j.type, j.state, j.attempt, j.attempts_max, j.token, j.worker, w.name as worker_name,
    j.payload, j.reply_to, j.correlation_id, j.subject, j.producer, j.created_at,
    nullif(j.not_before, 'infinity') as not_before, j.deadline_at,
    case when j.claimed_at is null and j.finished_at is null then j.expires_at end as expires_at,
    j.steps > 0 or exists (select from gaia.signal g where g.key = j.key and g.subsystem = j.subsystem offset 0) as has_steps_or_signals,
    j.queued_at, j.started_at, j.claimed_at, j.finished_at, j.output, j.errors::text as errors,
    gaia.first_wait(j.created_at, j.queued_at, j.started_at, j.started_at) as wait_us,
    j.progress::text as progress, j.crashes, j.backoff, j.traceparent, j.priority, j.group_name, j.group_skips, j.replaced_by,
    j.run, j.details_removed,
    (extract(epoch from j.debounce) * 1000)::int8 as debounce_ms, (extract(epoch from j.debounce_max) * 1000)::int8 as debounce_max_ms,
    gaia.wait_of(j.subsystem, j.key, j.waits_for) as wait
from (select $1::text as name union all select name from gaia.job_subsystem where $1::text is null) s
cross join lateral (select * from gaia.job where subsystem = s.name and key = $2 offset 0) j
left join gaia.worker w on w.id = j.worker
order by j.subsystem
limit 20;

-- name: stepSummary
-- The steps of a job that need an operator or that it waits for, and the latest others. Of a long result it reads only the start.
-- $1 subsystem, $2 key, $3 steps at most, $4 the bytes of a whole result at most
select number, name, kind, state, is_awaited, signal, child_subsystem || '/' || child_key as child, started_at, until, finished_at,
    case when octet_length(output) <= $4::int8 then output else left(output, 200) end as value, octet_length(output) as bytes, total,
    source.type as child_type, source.subject as child_subject
from (
    select *, count(*) over () as total
    from (
        select *, (state = 'waiting' and awaited_by = (select token from gaia.job where subsystem = $1 and key = $2)) is true as is_awaited
        from gaia.step where key = $2 and subsystem = $1
    ) s
    order by state = 'started' desc, is_awaited desc, number desc
    limit $3::int8
) s, gaia.source_of(child_subsystem, child_key, finished_at) source
order by number;

-- name: stepPage
-- Steps of a job with their whole results. `total` counts those of later pages too.
-- $1 subsystem, $2 key, $3 the only name or null, $4 the number before the first, $5 steps at most, $6 the bytes after which it ends
select number, name, kind, state, false as is_awaited, signal, child_subsystem || '/' || child_key as child, started_at, until,
    finished_at, output as value, octet_length(output) as bytes, total, source.type as child_type, source.subject as child_subject
from (
    select *, count(*) over () as total,
        sum(octet_length(output)) over (order by number rows between unbounded preceding and 1 preceding) as bytes_before
    from gaia.step where key = $2 and subsystem = $1 and name = coalesce($3::text, name) and number > $4::int8
) s, gaia.source_of(child_subsystem, child_key, finished_at) source
where coalesce(bytes_before, 0) < $6::int8
order by number
limit $5::int8;

-- name: calledJobs
-- The children of a job's latest calls, in their order. $1 subsystem, $2 key, $3 at most
select s.child_subsystem || '/' || s.child_key as child, c.type, coalesce(c.state, 'absent') as state, s.total
from (
    select number, child_subsystem, child_key, count(*) over () as total
    from gaia.step where key = $2 and subsystem = $1 and kind = 'call'
    order by number desc
    limit $3::int8
) s
left join lateral (
    select type, coalesce(gaia.wait_of(subsystem, key, waits_for), state) as state
    from gaia.job where subsystem = s.child_subsystem and key = s.child_key offset 0
) c on true
order by s.number;

-- name: unreadSignals
-- $1 subsystem, $2 key, $3 signals at most, $4 the bytes of a whole payload at most
select name, signal_key, sent_at, case when octet_length(payload) <= $4::int8 then payload else left(payload, 200) end as value,
    octet_length(payload) as bytes, count(*) over () as total
from gaia.signal where key = $2 and subsystem = $1 and read_by is null
order by number
limit $3::int8;

-- name: explain
-- What can explain the state of a job: its worker, schedule, locks, pauses and requests to cancel it.
-- $1 subsystem, $2 key, $3 class of liveness locks
select j.state, j.attempt, j.attempts_max, nullif(j.not_before, 'infinity') as not_before,
    (extract(epoch from nullif(j.not_before, 'infinity') - now()) * 1000)::int8 as wait_ms,
    gaia.step_wait_of(j.subsystem, j.key) as step_wait,
    j.waits_for = 'jobs' as waits_for_jobs, j.claimed_at, j.finished_at, j.created_at, j.retried_at,
    j.deadline_at, j.deadline_at <= coalesce(j.finished_at, now()) as is_late,
    j.replaced_by, j.is_undoing is true as is_undoing, gaia.blocks_group(j) is true as blocks_group,
    j.crashes, j.type, j.repeatable, case when j.message_seen_at <= now() then j.message_seen_at end as message_seen_at,
    j.message_seen_at < (select checked_until from gaia.queue k where k.subsystem = j.subsystem) as is_lost,
    w.name as worker, w.state as worker_state,
    coalesce(w.epoch = j.epoch and w.state <> 'gone' and j.subsystem || '/' || j.key = any (w.not_stopping), false) as is_not_stopping,
    coalesce(w.epoch = j.epoch and w.state <> 'gone', false) as is_owned,
    w.has_lock is false or exists (select from gaia.advisory_lock k where k.class = $3::bigint and k.key = w.id % 4294967296) as is_connected,
    g.reason as scheduled_reason, g.due_at <= now() as is_due,
    c.reason as cancel_reason, c.requested_at as cancel_requested_at,
    p.scope as pause, p.reason as pause_reason, p.since as paused_at,
    lw.name as lock_awaited, lh.holder as lock_holder, hw.name as lock_worker,
    (select string_agg(held.name, ', ' order by held.name) from gaia.lock held
        where held.worker = j.worker and held.epoch = j.epoch and held.holder = j.subsystem || '/' || j.key) as locks_held,
    j.progress ->> 'fraction' as fraction, j.progress ->> 'note' as note,
    (select count(*) from gaia.waiter t where t.subsystem = j.subsystem and t.key = j.key) as waiters
from gaia.job j
left join gaia.worker w on w.id = j.worker
left join gaia.scheduled_job g on g.subsystem = j.subsystem and g.key = j.key
left join gaia.cancellation c on c.subsystem = j.subsystem and c.key = j.key
left join lateral (
    select * from gaia.pause p where p.scope in ('*', j.subsystem, j.type) order by p.scope limit 1
) p on true
left join lateral (
    select * from gaia.lock_waiter lw
    where lw.worker = j.worker and lw.epoch = j.epoch and lw.holder = j.subsystem || '/' || j.key and lw.until > now()
    limit 1
) lw on j.state = 'running'
left join gaia.lock lh on lh.name = lw.name
left join gaia.worker hw on hw.id = lh.worker
where j.subsystem = $1 and j.key = $2;

-- name: jobPages
-- The number of pages in the job table.
select pg_relation_size('gaia.job') / current_setting('block_size')::int8;

-- name: searchJobs
-- $1 filter, $2 whether the oldest come first, $3 microseconds and $4 hash of the cursor, $5 jobs at most, $6 how many to count, $7 seconds
select * from gaia.search_jobs($1::text::jsonb, $2, $3, $4, $5::int8::int4, $6, $7::float8 * interval '1 second');

-- name: counts
-- The number of jobs in each state. $1 subsystem
select state, count(*) as jobs, coalesce(sum(greatest(attempt - 1, 0)), 0)::int8 as retries
from gaia.job where subsystem = $1 group by state;

-- name: statusJobs
-- The number of jobs by subsystem and state.
select subsystem, state, count(*) as jobs from gaia.job group by subsystem, state order by subsystem, state;

-- name: statusWorkers
-- The workers that hold a lease, then those whose lease ended in the last hour: $1 at most. Remote workers come last in both.
select id, name, host, process_id, version, state, subsystems, unserved::text as unserved, epoch, mode,
    -- An intake runs no jobs, and a remote worker does not report how many it runs.
    case mode when 'intake' then 0 else slots end as slots,
    case mode when 'intake' then 0 when 'push' then busy
        else (select count(*)::int4 from gaia.backlog b where b.worker = w.id and b.epoch = w.epoch) end as busy,
    (extract(epoch from lease_until - now()) * 1000)::int8 as lease_ms,
    (extract(epoch from lease_until - renewed_at) * 1000)::int8 as lease_whole_ms,
    extract(epoch from started_at)::float8 as started, extract(epoch from renewed_at)::float8 as reported,
    extract(epoch from now())::float8 as now, load::text as load, not_stopping,
    -- A worker that drained ended its lease itself, at that moment.
    case when state = 'gone' and lease_until <> gone_at then extract(epoch from now() - gone_at)::float8 end as lost_seconds
from gaia.worker w
where state <> 'gone' or gone_at > now() - interval '1 hour'
order by state = 'gone', mode = 'remote', id
limit $1;

-- name: statusLeader
-- The leader, and whether it leads now. $1 lock class
select l.term, l.name, l.since,
    (l.is_leased and l.renewed_at > now() - interval '4 seconds') is true
        or exists (select from gaia.advisory_lock k where k.class = $1::bigint and k.key = 1) as leads,
    gaia.scheduled_count() as scheduled_jobs,
    (select count(*) from gaia.scheduled_job where due_at <= now()) as overdue
from gaia.leader l;

-- name: statusReleases
-- The workers that hold a lease, grouped by what they run. The group with the oldest worker comes first.
-- $1 at most
select r.release, r.version, r.workers,
    array(select t from gaia.worker w, jsonb_object_keys(w.types) t where w.id = r.first order by t collate "C") as types
from (
    select release, version, min(id) as first, array_agg(name order by id) as workers
    from gaia.worker
    where state <> 'gone' and (mode = 'push' or mode = 'remote' and release is not null)
    group by release, version, types_hash
) r
order by r.first
limit $1;

-- name: fleetState
-- The state of the fleet for its metrics. Reads only indexes and short tables.
select
    gaia.scheduled_count() as scheduled_jobs,
    (select count(*) from gaia.scheduled_job where due_at <= now())::int8 as overdue,
    coalesce((select extract(epoch from now() - min(due_at)) from gaia.scheduled_job where due_at <= now()), 0)::float8 as overdue_seconds,
    (select count(*) from gaia.scheduled_job where reason = 'held')::int8 as held,
    (select count(*) from gaia.discarded_job)::int8 as discarded_jobs,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state in ('waiting', 'blocked')) w)::int8
        as waiting_jobs,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state = 'blocked') b)::int8 as blocked_jobs,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'intake')::int8 as workers,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'remote' and lease_until < now())::int8 as workers_late,
    (select count(*) from gaia.cron where not paused)::int8 as schedules,
    coalesce((select max(late_seconds) from gaia.cron_status), 0)::float8 as schedule_late_seconds,
    (select count(*) from gaia.cron_status where is_skipping or is_behind or fault is not null)::int8 as schedules_skipping,
    (select count(*) from pg_stat_activity where datname = current_database())::int8 as sessions,
    current_setting('max_connections')::int8 as sessions_max,
    -- Only the sessions that this role can see.
    coalesce((select extract(epoch from now() - min(xact_start)) from pg_stat_activity
        where datname = current_database() and pid <> pg_backend_pid()), 0)::float8 as transaction_seconds,
    age((select datfrozenxid from pg_database where datname = current_database()))::int8 as transaction_ids,
    (select count(*) from gaia.timeline where cause in ('failover', 'restore') and noticed_at > now() - interval '1 day')::int8
        as timeline_changes,
    pg_total_relation_size('gaia.job')::int8 as ledger_bytes;

-- name: overview
-- The state of the fleet for `gaia top`, which reads it every second. So no count goes beyond $2 rows.
-- $1 lock class, $2 the most to count
select
    l.term, l.name, extract(epoch from now() - l.since)::float8 as since_seconds,
    (l.is_leased and l.renewed_at > now() - interval '4 seconds') is true
        or exists (select from gaia.advisory_lock k where k.class = $1::bigint and k.key = 1) as leads,
    (select count(*) from (select from gaia.scheduled_job limit $2) a)::int8 as scheduled_jobs,
    (select count(*) from (select from gaia.scheduled_job where due_at <= now() limit $2) a)::int8 as overdue,
    coalesce((select extract(epoch from now() - min(due_at)) from gaia.scheduled_job where due_at <= now()), 0)::float8 as overdue_seconds,
    (select count(*) from (select from gaia.scheduled_job where reason = 'held' limit $2) a)::int8 as held,
    (select count(*) from (select from gaia.discarded_job limit $2) d)::int8 as discarded_jobs,
    (select count(*) from (select from gaia.indeterminate_job limit $2) i)::int8 as indeterminate_jobs,
    (select subsystem || '/' || key from gaia.indeterminate_job order by subsystem, key limit 1) as indeterminate_job,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state = 'blocked' order by 1, 2 limit $2) b)::int8
        as blocked_jobs,
    (select subsystem || '/' || key from gaia.dependency where state = 'blocked' order by subsystem, key limit 1) as blocked_job,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'intake')::int8 as workers,
    (select count(*) from pg_stat_activity where datname = current_database())::int8 as sessions,
    current_setting('max_connections')::int8 as sessions_max, pg_is_in_recovery() as is_standby,
    -- The setting of a role, such as that of the monitor, says nothing about the fleet's sessions.
    (select setting = 'on' and source in ('database', 'configuration file', 'command line')
        from pg_settings where name = 'default_transaction_read_only') as is_read_only,
    t.cause, t.lost_since, t.noticed_at
from (select) one
left join gaia.leader l on true
left join (
    -- A later crash must not hide a failover or a restore.
    select * from gaia.timeline where lost_since is not null and noticed_at > now() - interval '1 day'
    order by cause = 'crash', lost_since
    limit 1
) t on true;

-- name: askReports
-- Asks all workers to renew their leases now, since a renewal reports what they have done.
-- $1 channel
select pg_notify($1, '');
