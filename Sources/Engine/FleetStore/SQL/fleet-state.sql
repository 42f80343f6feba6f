-- The state of the fleet for its metrics. Reads only indexes and short tables.
select
    (select count(*) from gaia.scheduled_job)::int8 as scheduled_jobs,
    (select count(*) from gaia.scheduled_job where due_at <= now())::int8 as overdue,
    coalesce((select extract(epoch from now() - min(due_at)) from gaia.scheduled_job where due_at <= now()), 0)::float8 as overdue_seconds,
    (select count(*) from gaia.scheduled_job where reason = 'held')::int8 as held,
    (select count(*) from gaia.discarded_job)::int8 as discarded_jobs,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state in ('waiting', 'blocked')) w)::int8
        as waiting_jobs,
    (select count(*) from (select distinct subsystem, key from gaia.dependency where state = 'blocked') b)::int8 as blocked_jobs,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'intake')::int8 as workers,
    (select count(*) from gaia.worker where state <> 'gone' and mode = 'pull')::int8 as pull_workers,
    (select count(*) from gaia.worker where state <> 'gone' and mode <> 'pull' and lease_until < now())::int8 as workers_late,
    (select count(*) from gaia.offer)::int8 as offers,
    coalesce((select extract(epoch from now() - min(since)) from gaia.offer_head), 0)::float8 as offer_seconds,
    coalesce((select extract(epoch from now() - min(s.since)) from gaia.stuck_bucket s
        where not exists (select from gaia.pause p where p.scope in ('*', s.subsystem))), 0)::float8 as stuck_offer_seconds,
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
    pg_total_relation_size('gaia.job')::int8 as ledger_bytes
