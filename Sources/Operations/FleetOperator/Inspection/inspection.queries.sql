-- Reads jobs and the state of the fleet, for people and for metrics.

-- name: jobShow :many
-- returns: JobRecord
-- null: @subsystem, worker, worker_id, release, reply_to, correlation_id, subject, producer, not_before, deadline_ms, deadline_at
-- null: expires_at, queued_at, started_at, waited_microseconds, claimed_at, finished_at, output, progress, backoff, group_name
-- null: debounce_ms, debounce_max_ms, replaced_by, run, traceparent, wait, ends_as, headers
-- All columns of one job. Without @subsystem, we look in all subsystems.
select job.subsystem, job.key, type, job.state, attempt, attempts_max, token, coalesce(worker.name, '#' || job.worker) as worker,
    job.worker as worker_id, job.release, payload, case when not details_removed then headers::text end as headers,
    reply_to, correlation_id, subject, producer, job.created_at,
    nullif(not_before, 'infinity') as not_before, gaia.to_ms(deadline) as deadline_ms, deadline_at,
    case when gaia.can_expire(job.claimed_at, job.started_at, deadline_at) and finished_at is null then expires_at end as expires_at,
    nullif(queued_at, '-infinity') as queued_at, job.started_at,
    gaia.first_wait(job.created_at, queued_at, job.started_at, job.started_at) as waited_microseconds,
    (queued_at = '-infinity') is true as lacks_publish_time, claimed_at, finished_at, output, errors, progress, crashes, backoff, priority,
    group_name, group_skips, gaia.to_ms(debounce) as debounce_ms, gaia.to_ms(debounce_max) as debounce_max_ms, replaced_by, run,
    traceparent, gaia.wait_of(job.subsystem, job.key, waits_for) as wait, details_removed as are_details_removed,
    has_steps or gaia.has_signals(job.subsystem, job.key) as has_steps_or_signals,
    ends_as, case when has_steps and (ends_as is not null or job.state in ('discarded', 'cancelled', 'indeterminate'))
        then gaia.count_outstanding_undos(job.subsystem, job.key) else 0 end as outstanding_undos
from (select * from gaia.job where subsystem = coalesce(@subsystem::text, subsystem) and key = @key offset 0) job
cross join gaia.job_deadline_of(job.subsystem, job.key)
cross join gaia.job_order_of(job.subsystem, job.key)
cross join gaia.job_family_of(job.subsystem, job.key)
cross join gaia.step_summary(job.subsystem, job.key)
left join gaia.worker on worker.id = job.worker
order by job.subsystem
limit 20;

-- name: explain :optional
-- returns: JobDiagnostics
-- null: not_before, wait_ms, step_wait, claimed_at, finished_at, deadline_at, replaced_by, message_seen_at, owner, scheduled_reason
-- null: cancel_request, pause, awaited_lock, held_locks, progress_fraction, progress_note, stopping_child_name
-- What explains a job's state: its worker, schedule, locks, pauses and requests to cancel it.
-- @lock_class: the class of the advisory locks that workers hold while they are connected.
select job.state, attempt, attempts_max, nullif(not_before, 'infinity') as not_before,
    gaia.to_ms(nullif(not_before, 'infinity') - now()) as wait_ms, gaia.step_wait_of(@subsystem, @key) as step_wait,
    (waits_for = 'jobs') is true as waits_for_jobs, claimed_at, finished_at,
    deadline_at, (deadline_at <= coalesce(finished_at, now())) is true as is_late,
    replaced_by, undo_reason is not null as is_undoing, (waits_for = 'step') is true as is_waiting_in_step,
    case when has_steps then gaia.stopping_child_name(@subsystem, @key) end as stopping_child_name,
    gaia.blocks_group(job) is true as blocks_group,
    crashes, job.type, repeatable as is_repeatable, case when message_seen_at <= now() then message_seen_at end as message_seen_at,
    (message_seen_at < (select checked_until from gaia.queue where subsystem = @subsystem)) is true as is_message_lost,
    case when owner.id is not null then jsonb_build_object(
        'name', owner.name, 'isOwner', (owner.epoch = job.epoch and owner.state <> 'gone') is true,
        'isNotStopping',
            (owner.epoch = job.epoch and owner.state <> 'gone' and @subsystem || '/' || @key = any (owner.not_stopping)) is true,
        -- Without a lock, only the lease shows that a worker is there. It renews three times in each lease.
        'isConnected', not owner.has_lock and owner.lease_until - now() > (owner.lease_until - owner.renewed_at) / 2
            or exists (select from gaia.advisory_lock where class = @lock_class::bigint and key = owner.id % 4294967296)) end as owner,
    scheduled.reason as scheduled_reason, (scheduled.due_at <= now()) is true as is_due,
    (select jsonb_build_object('reason', reason, 'at', gaia.time_text(requested_at)) from gaia.cancellation_by_key(@subsystem, @key))
        as cancel_request,
    (select jsonb_build_object('scope', scope, 'reason', reason, 'since', gaia.time_text(since)) from gaia.pause
        where scope in ('*', @subsystem, job.type) order by scope limit 1) as pause,
    case when awaited.name is not null then jsonb_build_object(
        'name', awaited.name, 'holder', lock.holder, 'worker', (select name from gaia.worker where id = lock.worker)) end as awaited_lock,
    (select string_agg(name, ', ' order by name) from gaia.lock
        where worker = job.worker and epoch = job.epoch and holder = @subsystem || '/' || @key) as held_locks,
    progress ->> 'fraction' as progress_fraction, progress ->> 'note' as progress_note,
    (select count(*) from gaia.waiter where subsystem = @subsystem and key = @key) as waiters
from gaia.job_by_key(@subsystem, @key) job
cross join gaia.job_deadline_of(@subsystem, @key)
cross join gaia.job_order_of(@subsystem, @key)
cross join gaia.step_summary(@subsystem, @key)
left join gaia.worker owner on owner.id = job.worker
left join gaia.scheduled_by_key(@subsystem, @key) scheduled on true
left join lateral (
    select name from gaia.lock_waiter
    where worker = job.worker and epoch = job.epoch and holder = @subsystem || '/' || @key and until > now() limit 1
) awaited on job.state = 'running'
left join gaia.lock on lock.name = awaited.name;

-- name: jobTimelines :many
-- null: release, due_at, queued_at, started_at, claimed_at, retried_at, finished_at
-- Reads what `JobTimeline` needs of the given jobs. The steps of a job are read only if it has at most @steps_max.
select position - 1 as position, now() as now, job.state, attempt, release, gaia.has_begun(job) as has_begun, created_at, due_at,
    nullif(queued_at, '-infinity') as queued_at, started_at, claimed_at, retried_at, finished_at, timeline.lacks_waits,
    (select coalesce(json_agg(failure order by ended), '[]') from (
        select kind, code, attempt, release, gaia.microseconds(claimed_at) as began, gaia.microseconds(at) as ended
        from jsonb_to_recordset(job.errors) as error (
            kind text, code text, attempt integer, release text, claimed_at timestamptz, at timestamptz)) failure) as errors,
    timeline.steps
from (select @steps_max::int8 as steps_max) limits,
    unnest(@subsystems::text[], @keys::text[]) with ordinality as given (subsystem, key, position),
    gaia.job_by_key(given.subsystem, given.key) job, gaia.step_timeline(given.subsystem, given.key, steps_max) timeline;

-- name: jobListings :many
-- returns: JobListing
-- null: code, message, duration_ms, due_at
-- What a list shows of jobs besides their state. After an operator's retry, `started_at` is out of date until the next claim.
select job.subsystem, job.key, (error).code, left((error).message, 500) as message,
    case when started_at >= coalesce(retried_at, started_at) then gaia.to_ms(coalesce(finished_at, failed_at, now()) - started_at) end
        as duration_ms,
    case when state in ('scheduled', 'retrying') then nullif(not_before, 'infinity') end as due_at, gaia.can_run_now(job) as can_run_now
from unnest(@subsystems::text[], @keys::text[]) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job,
    lateral (select case when state <> 'succeeded' then gaia.last_error(errors) end as error) latest,
    lateral (select case when state = 'retrying' then greatest(claimed_at, (error).at::timestamptz) end as failed_at) attempt;

-- name: counts :many
-- The number of jobs in each state.
select state, count(*) as jobs, coalesce(sum(greatest(attempt - 1, 0)), 0)::int8 as retries
from gaia.job where subsystem = @subsystem group by state;

-- name: statusJobs :many
-- The number of jobs by subsystem and state.
select subsystem, state, count(*) as jobs from gaia.job group by subsystem, state order by subsystem, state;

-- name: statusWorkers :many
-- returns: WorkerRecord
-- null: release, rate, lost_seconds
-- Lists workers: first those that hold a lease, then those that left in the last hour. In each part, remote workers come last.
with reported as materialized (
    select rate.key::int8 as id, sum(rate.value::float8) as rate
    from gaia.worker, jsonb_each_text(rates) rate where state <> 'gone' and lease_until > now() group by 1
)
select id, name, host, process_id, version, release, state, subsystems, unserved, epoch, mode,
    case when state <> 'gone' and lease_until > now() and mode <> 'intake' then coalesce(reported.rate, 0) end as rate,
    -- An 'intake' worker only moves jobs into the backlog, so it has no slots. A remote worker reports no count, so we count its jobs.
    case mode when 'intake' then 0 else slots end as slots,
    case mode when 'intake' then 0 when 'push' then busy
        else (select count(*)::int4 from gaia.backlog where backlog.worker = worker.id and backlog.epoch = worker.epoch) end as busy,
    gaia.to_ms(lease_until - now()) as lease_milliseconds, gaia.to_ms(lease_until - renewed_at) as lease_whole_milliseconds,
    extract(epoch from started_at)::float8 as started, extract(epoch from renewed_at)::float8 as reported,
    extract(epoch from now())::float8 as now, not_stopping,
    coalesce(case mode when 'remote' then (
        select jsonb_object_agg(subsystem, jsonb_build_object('busy', remote.busy, 'slots', remote.slots))
        from gaia.remote_load remote where remote.worker = worker.id) end, load) as load_by_name,
    -- How long ago the worker was lost. Null if it is alive or has drained.
    case when gone_reason = 'lost' then extract(epoch from now() - gone_at)::float8 end as lost_seconds
from gaia.worker left join reported using (id)
where state <> 'gone' or gone_at > now() - interval '1 hour'
order by state = 'gone', mode = 'remote', id
limit @at_most;

-- name: statusLeader :optional
-- returns: LeaderRecord
-- Returns the latest leader, and whether it still leads. @lock_class: the class of the leader's advisory lock.
select term, name, since,
    (is_leased and renewed_at > now() - interval '4 seconds') is true
        or exists (select from gaia.advisory_lock where class = @lock_class::bigint and key = 1) as leads
from gaia.leader;

-- name: statusReleases :many
-- returns: ReleaseRecord
-- null: release
-- Groups the workers that hold a lease by release, version and job types. The group with the oldest worker comes first.
select release, version, workers,
    array(select type from gaia.worker, jsonb_object_keys(types) type where id = alike.first order by type collate "C") as types
from (
    select release, version, min(id) as first, array_agg(name order by id) as workers
    from gaia.worker
    where state <> 'gone' and (mode = 'push' or mode = 'remote' and (release is not null or types <> '{}'))
    group by release, version, types_hash
) alike
order by first
limit @at_most;

-- name: missingOutputs :many
-- returns: MissingOutputs
-- The types whose jobs have succeeded without an output in the last hour, each with its latest such job. We count the latest @count_max.
select distinct on (type) type, subsystem, key, count(*) over (partition by type) as jobs
from (select * from gaia.missing_output where at > now() - interval '1 hour' order by at desc limit @count_max) sample
order by type, at desc, key
limit 100;

-- name: fleetState :one
-- returns: FleetState
-- The state of the fleet for its metrics. Reads only indexes and short tables.
-- Each count stops at @count_max rows.
select gaia.scheduled_count() as scheduled_jobs,
    (select count(*) from (select from gaia.scheduled_job where due_at <= now() order by due_at limit @count_max) sample) as overdue,
    coalesce((select extract(epoch from now() - min(due_at)) from gaia.scheduled_job where due_at <= now()), 0)::float8 as overdue_seconds,
    gaia.paused_count(10000) as held_jobs,
    (select count(*) from (select from gaia.discarded_job limit @count_max) sample) as dead_jobs,
    (select count(*) from (select from gaia.unpublished order by due_at limit @count_max) sample) as unpublished_results,
    (select count(*) from (select from gaia.missing_output where at > now() - interval '1 hour' limit @count_max) sample)
        as missing_outputs,
    (select count(*) from (select distinct subsystem, key from (
        select subsystem, key, state from gaia.dependency where state in ('waiting', 'blocked') or progress = 'busy'
        order by 1, 2 limit @count_max
    ) sample where state in ('waiting', 'blocked')) waiting) as waiting_jobs,
    (select count(*) from (select distinct subsystem, key from (
        select subsystem, key from gaia.dependency where state = 'blocked' order by 1, 2 limit @count_max) sample) blocked) as blocked_jobs,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'intake') as workers,
    coalesce((select extract(epoch from now() - min(renewed_at)) from gaia.worker where state <> 'gone'), 0)::float8 as lease_age_seconds,
    (select count(*) from gaia.lock) as locks, (select count(*) from gaia.lock_waiter where until > now()) as lock_waiters,
    coalesce((select max(late_seconds) from gaia.cron_status), 0)::float8 as schedule_late_seconds,
    -- max_connections is for the whole server, so the sessions of other databases count too.
    (select count(*) from pg_stat_activity where datname is not null) as database_sessions,
    current_setting('max_connections')::int8 as database_sessions_max,
    -- The age of the oldest open transaction, among the sessions that our role can see.
    coalesce((select extract(epoch from now() - min(xact_start)) from pg_stat_activity
        where datname = current_database() and pid <> pg_backend_pid()), 0)::float8 as database_transaction_seconds,
    age((select datfrozenxid from pg_database where datname = current_database()))::int8 as database_transaction_ids,
    (select count(*) from gaia.timeline where cause in ('failover', 'restore') and noticed_at > now() - interval '1 day')
        as database_failovers,
    pg_total_relation_size('gaia.job')::int8 as ledger_bytes;

-- name: subsystemTroubles :many
-- returns: SubsystemTrouble
-- What has gone wrong in each subsystem, for alerts. A discarded job no longer counts once an operator has retried or dropped it.
-- Each count stops at @count_max rows.
with discards as materialized (
    select split_part(parent, '.', 1) as subsystem, sum(jobs) as jobs
    from (
        select parent, jobs from gaia.cause_count
        where length(name) = 12 and minute < 'infinity' and minute > now() - interval '1 hour' order by minute desc limit @count_max
    ) recent
    group by 1
), recent_workers as materialized (
    select subsystems, not_stopping, state = 'gone' as is_lost from gaia.worker
    where state <> 'gone' or gone_reason = 'lost' and gone_at > now() - interval '15 minutes'
), slow_endings as materialized (
    select subsystem from gaia.slow_endings(@count_max)
)
select name as subsystem, undecided.indeterminate_jobs, undecided.undo_stuck_jobs, undecided.deploy_stopped_jobs,
    (select count(*) from slow_endings slow where slow.subsystem = known.name) as slow_ending_jobs,
    coalesce(discards.jobs / nullif(discards.jobs + outcomes.succeeded, 0), 0)::float8 as discarded_ratio,
    coalesce(outcomes.retried / nullif(outcomes.attempts, 0), 0)::float8 as retried_ratio,
    (select count(*) from recent_workers where is_lost and name = any (subsystems)) as lost_workers,
    (select count(*) from recent_workers, unnest(not_stopping) job where not is_lost and split_part(job, '/', 1) = name) as stuck_handlers
from (select name from gaia.subsystem union (select split_part(name, '.', 1) collate "default" from gaia.stored_type limit 10000)) known
left join discards on discards.subsystem = known.name
cross join lateral (
    -- Each cause has its own limit, so that many jobs with one cause do not hide another.
    select count(*) as indeterminate_jobs, count(*) filter (where wanted = 'undo') as undo_stuck_jobs,
        count(*) filter (where wanted = 'deploy') as deploy_stopped_jobs
    from unnest('{interrupted, undo, deploy}'::text[]) wanted,
        lateral (select from gaia.indeterminate_job where cause = wanted and subsystem = known.name limit @count_max) sample
) undecided
cross join lateral (
    select coalesce(sum(succeeded), 0) as succeeded, sum(retried) filter (where minutes_ago < 10) as retried,
        sum(succeeded + retried + discarded + indeterminate) filter (where minutes_ago < 10) as attempts
    from generate_series(0, 59) minutes_ago, lateral (
        select * from gaia.history
        where step_s = 60 and at = date_bin('1 minute', now(), 'epoch') - minutes_ago * interval '1 minute' and scope = known.name
        limit 1) stored
) outcomes;

-- name: typeTroubles :many
-- returns: TypeTrouble
-- The types that have discarded jobs from the last day, or retries in the last ten minutes, with the counts that alerts compare them to.
-- If there are more than @at_most, we return the worst.
with discards as materialized (
    select parent as type, sum(jobs) filter (where minute > now() - interval '1 hour') as of_hour, sum(jobs) as of_day
    from gaia.cause_count
    where length(name) = 12 and minute < 'infinity' and minute > now() - interval '1 day'
    group by parent having sum(jobs) > 0
), attempts as materialized (
    select scope as type, sum(retried) as retried, sum(succeeded + retried + discarded + indeterminate) as ended
    from gaia.history
    where step_s = 60 and at > date_bin('1 minute', now(), 'epoch') - interval '10 minutes' and strpos(scope, '.') > 0
    group by scope
), troubled as materialized (
    select type, coalesce(of_hour, 0) as of_hour, coalesce(of_day, 0) as of_day, coalesce(retried, 0) as retried,
        coalesce(ended, 0) as ended
    from discards full join attempts using (type)
    where of_day > 0 or retried > 0
    order by coalesce(of_hour, 0) + coalesce(retried, 0) desc, of_day desc nulls last, type
    limit @at_most
)
select type, of_hour::int8 as discarded_in_hour, of_day::int8 as discarded_in_day, retried::int8 as retried_attempts,
    ended::int8 as attempts, gaia.recent_successes(type, 60, 61) as succeeded_in_hour,
    gaia.recent_successes(type, 3600, 25) as succeeded_in_day
from troubled;

-- name: workerJobs :many
-- The jobs of a worker that have a row elsewhere: those that it has picked, and those that have run for ten seconds. A search by time of
-- creation could miss them in a large ledger.
select subsystem || '/' || key from gaia.worker, lateral (
    select subsystem, key from gaia.backlog where backlog.worker = worker.id and backlog.epoch = worker.epoch
    union
    select subsystem, key from gaia.scheduled_job scheduled where scheduled.worker = worker.id and scheduled.epoch = worker.epoch) held
where worker.id = @worker
limit @at_most;

-- name: overview :one
-- returns: FleetOverview
-- Summarizes the fleet for `gaia top`. That command runs this every second, so we limit how many jobs we count.
select (select count(*) from (select from gaia.scheduled_job where reason <> 'recheck' limit @count_max) sample) as scheduled_jobs,
    (select count(*) from (select from gaia.scheduled_job where due_at <= now() limit @count_max) sample) as overdue,
    coalesce((select extract(epoch from now() - min(due_at)) from gaia.scheduled_job where due_at <= now()), 0)::float8 as overdue_seconds,
    gaia.paused_count(@count_max) as held,
    (select count(*) from (select from gaia.discarded_job limit @count_max) sample) as discarded_jobs,
    undecided.indeterminate_jobs,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state = 'blocked' order by 1, 2
        limit @count_max) sample) as blocked_jobs,
    undecided.undo_stuck_jobs, undecided.deploy_stopped_jobs,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'intake') as workers,
    (select count(*) from pg_stat_activity where datname = current_database()) as sessions,
    current_setting('max_connections')::int8 as sessions_max, pg_is_in_recovery() as is_standby,
    -- Whether the whole database is set to read-only. We ignore a setting of our own role, since a monitoring role is often read-only.
    (select setting = 'on' and source in ('database', 'configuration file', 'command line')
        from pg_settings where name = 'default_transaction_read_only') as is_read_only,
    (select coalesce(sum(lost_jobs), 0)::int8 from gaia.queue where lost_at > now() - interval '1 hour') as lost_messages
from (
    select count(*) as indeterminate_jobs, count(*) filter (where wanted = 'undo') as undo_stuck_jobs,
        count(*) filter (where wanted = 'deploy') as deploy_stopped_jobs
    from unnest('{interrupted, undo, deploy}'::text[]) wanted,
        lateral (select from gaia.indeterminate_job where cause = wanted limit @count_max) sample
) undecided;

-- name: timelineChange :optional
-- returns: TimelineChange
-- not null: lost_since
-- One event of the last day that may have lost data. We prefer a failover or a restore, so that a crash cannot hide it.
select cause, lost_since, noticed_at from gaia.timeline where lost_since is not null and noticed_at > now() - interval '1 day'
order by cause = 'crash', lost_since limit 1;

-- name: askReports :count
-- Asks all workers to renew their leases now, since a renewal reports what they have done.
select pg_notify(@channel, '');

-- name: undecidedJobs :many
-- returns: UndecidedJob
-- null: type, token, since, message, blocked_run, code, step
-- Lists jobs that wait for an operator's decision, the oldest first: indeterminate jobs, and failures that block a group or other jobs.
with blocked as materialized (
    select distinct on (subsystem, key) *
    from (select * from gaia.dependency where state = 'blocked' order by subsystem, key limit @dependencies_max) sample
), listed as (
    select subsystem, key from unnest('{interrupted, undo, deploy}'::text[]) wanted,
        lateral (select * from gaia.indeterminate_job where cause = wanted order by subsystem, key limit @each_kind_max) sample
    union
    select entry.subsystem, entry.key from gaia.backlog_clock clock, gaia.blocked_jobs(clock.subsystem, @each_kind_max) entry
    union
    -- One failure can block a long chain of jobs. The decision is about the start of the chain, which is not blocked itself.
    (select upstream_subsystem, upstream_key from blocked except select subsystem, key from blocked
        order by 1, 2 limit @each_kind_max)
)
select listed.subsystem, listed.key, coalesce(job.state, 'dead-lettered') as state, job.type, job.token, job.finished_at as since,
    left((gaia.last_error(job.errors)).message, 500) as message, gaia.blocks_group(job) is true as blocks_group,
    dependent.key is not null as blocks_jobs, case when dependent.run = family.run then family.run end as blocked_run,
    case when has_started_step then gaia.started_step_names(job.subsystem, job.key) else '{}' end as started_steps,
    (gaia.last_error(job.errors)).code, (gaia.last_error(job.errors)).step, ends_as is not null as is_winding_down
from listed
left join gaia.job_by_key(listed.subsystem, listed.key) job on true
cross join gaia.job_family_of(listed.subsystem, listed.key) family
cross join gaia.step_summary(listed.subsystem, listed.key)
left join lateral (
    select waiting.key, (select run from gaia.job_family_of(waiting.subsystem, waiting.key))
    from gaia.dependencies_on(listed.subsystem || '/' || listed.key) dependency,
        gaia.job_by_key(dependency.subsystem, dependency.key) waiting
    where dependency.state = 'blocked' limit 1
) dependent on true
where job.state = 'indeterminate' or gaia.blocks_group(job) or dependent.key is not null and coalesce(job.state = 'discarded', true)
order by job.finished_at, listed.subsystem, listed.key;

-- name: oldestJobWriter :optional
-- returns: DatabaseSession
-- PostgreSQL does not list the locks on rows. But whoever has one also has a transaction id, and a weak lock on the table.
select pid as process_id, coalesce(application_name, '') as application
from pg_locks join pg_stat_activity using (pid)
where datname = current_database() and relation = to_regclass('gaia.job') and mode in ('RowShareLock', 'RowExclusiveLock')
  and backend_xid is not null
order by age(backend_xid) desc
limit 1;

-- name: vanished :many
-- returns: BrokerPart
select kind, name from gaia.vanished where at > now() - interval '1 hour' order by kind, name limit 100;

-- name: logRead :many
-- Returns the first and the last lines of a job's log, after a given line number.
select distinct on (number) number, token, attempt, at, level, text
from (
    (select * from gaia.job_log where key = @key and subsystem = @subsystem and number > @after::int8
        order by number limit @first_lines::int4)
    union all
    (select * from gaia.job_log where key = @key and subsystem = @subsystem and number > @after
        order by number desc limit @last_lines::int4)
) lines
order by number;
