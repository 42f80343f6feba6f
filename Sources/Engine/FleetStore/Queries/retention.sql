-- Deletes what the ledger no longer needs.

-- name: retain
-- Deletes finished jobs that are older than their retention, in a part of the table. There is no index on the end of a job,
-- because it would be written with every job. So the leader scans the table, some pages at a time. Jobs that another statement
-- has locked are left to the next round, since this statement locks rows by page and not in the order of keys.
-- $1 first page, $2 page after the last, $3 hours for succeeded and cancelled jobs, $4 hours for discarded ones,
-- $5 term
with old as materialized (
    select j.ctid as place, j.subsystem, j.key
    from gaia.job j
    where j.ctid >= format('(%s,0)', $1::int8)::tid and j.ctid < format('(%s,0)', $2::int8)::tid
      and (j.state in ('succeeded', 'cancelled') and j.finished_at < now() - $3::int4 * interval '1 hour'
        or j.state = 'discarded' and j.finished_at < now() - $4::int4 * interval '1 hour')
      and exists (select from gaia.leader where term = $5)
      and not exists (select from gaia.scheduled_job a where a.subsystem = j.subsystem and a.key = j.key)
      -- It blocks its group, or its result is not published yet.
      and not exists (select from gaia.backlog b where b.key = j.key and b.subsystem = j.subsystem offset 0)
      -- A job that can still run needs the states and outputs of its upstream jobs.
      and not exists (
        select from gaia.dependency d
        where d.upstream_subsystem || '/' || d.upstream_key = j.subsystem || '/' || j.key
          and (select n.state from gaia.job n where n.subsystem = d.subsystem and n.key = d.key)
            not in ('succeeded', 'cancelled'))
      -- A clean-up job waits through it for a job that can still run.
      and not exists (
        select from gaia.dependency d
        where d.subsystem || '/' || d.key = j.subsystem || '/' || j.key and d.progress = 'busy'
          and (select u.finished_at is null or u.state = 'cancelled' from gaia.job u
            where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key) is not false
          and exists (
            select from gaia.dependency n where n.upstream_subsystem || '/' || n.upstream_key = j.subsystem || '/' || j.key offset 0)
        offset 0)
      -- Its schedule has not noted how it ended.
      and (j.run is null or not exists (select from gaia.cron_result r where r.run = j.run and r.checked_at < j.finished_at
        and r.check_at is not null offset 0))
      -- Its caller has no copy of its result yet.
      and not (j.is_called and exists (
        select from gaia.step s where s.child_key = j.key and s.child_subsystem = j.subsystem and s.state || '' = 'waiting' offset 0))
    for update of j skip locked
), counted as (
    select place, sum((
        select least(number, 2000) from gaia.job_log where key = old.key and subsystem = old.subsystem order by number desc limit 1
    )) over (rows unbounded preceding) as log_lines
    from old
), gone as (
    -- Logs go with their jobs. With too many lines, this statement would time out in every round. So the rest waits for the next.
    delete from gaia.job
    where ctid = any (array(select place from counted where coalesce(log_lines, 0) <= 500000))
    returning subsystem, key
), cancellations as (
    -- The next job with this key must not be cancelled by an old request.
    delete from gaia.cancellation c using (select * from gone order by subsystem, key) g
    where c.subsystem = g.subsystem and c.key = g.key
), discarded as (
    delete from gaia.discarded_job d using (select * from gone order by subsystem, key) g
    where d.subsystem = g.subsystem and d.key = g.key
), dead_letters as (
    -- This job has replaced the one whose message was dead-lettered.
    delete from gaia.dead_letter m using (select * from gone order by subsystem, key) g
    where m.subsystem = g.subsystem and m.key = g.key
), signals as (
    delete from gaia.signal
    where ctid = any (array(
        select s.ctid from gone g, lateral (select ctid from gaia.signal where key = g.key and subsystem = g.subsystem offset 0) s))
), dependencies as (
    delete from gaia.dependency d using gone g where d.subsystem = g.subsystem and d.key = g.key
)
select (select count(*) from gone) as removed,
    pg_relation_size('gaia.job') / current_setting('block_size')::int8 as pages;

-- name: retainSignals
-- Looks once at each old signal that was sent before its job. If the job has come, the signal goes with it. Otherwise it is deleted.
-- $1 hours, $2 term, $3 at most
with old as materialized (
    select ctid as place, exists (select from gaia.job j where j.subsystem = s.subsystem and j.key = s.key offset 0) as has_job
    from gaia.signal s
    where is_early and sent_at < now() - $1::int4 * interval '1 hour' and exists (select from gaia.leader where term = $2)
    order by sent_at
    limit $3::int4
    for update of s skip locked
), kept as (
    update gaia.signal set is_early = false where ctid = any (array(select place from old where has_job))
), gone as (
    delete from gaia.signal where ctid = any (array(select place from old where not has_job))
)
select count(*) from old;

-- name: retainRest
-- Deletes old rows that belong to jobs and workers. Rows that another statement has locked are left to the next round.
-- $1 hours, $2 term
with now_leading as (
    select from gaia.leader where term = $2
), workers as (
    delete from gaia.worker w
    where w.state = 'gone' and w.gone_at < now() - $1::int4 * interval '1 hour' and exists (select from now_leading)
    returning 1
), waiters as (
    delete from gaia.waiter
    where ctid = any (array(
        select w.ctid
        from gaia.waiter w
        where w.created_at < now() - $1::int4 * interval '1 hour' and exists (select from now_leading)
          and not exists (select from gaia.job j where j.subsystem = w.subsystem and j.key = w.key)
        for update of w skip locked))
    returning 1
), cancellations as (
    delete from gaia.cancellation
    where ctid = any (array(
        select c.ctid
        from gaia.cancellation c
        where c.requested_at < now() - $1::int4 * interval '1 hour' and exists (select from now_leading)
          -- It takes effect when an operator lets the job continue.
          and (select j.state from gaia.job j where j.subsystem = c.subsystem and j.key = c.key) is distinct from 'indeterminate'
        for update of c skip locked))
    returning 1
), run_cancellations as (
    delete from gaia.run_cancellation
    where ctid = any (array(
        select r.ctid
        from gaia.run_cancellation r
        where r.requested_at < now() - $1::int4 * interval '1 hour' and exists (select from now_leading)
          and not exists (select from gaia.job j where j.run = r.run offset 0)
        for update skip locked))
), dead_letters as (
    delete from gaia.dead_letter
    where ctid = any (array(
        select m.ctid
        from gaia.dead_letter m
        where m.at < now() - $1::int4 * interval '1 hour' and exists (select from now_leading)
          -- As in `SQL.retain`.
          and not exists (
            select from gaia.dependency d
            where d.upstream_subsystem || '/' || d.upstream_key = m.subsystem || '/' || m.key
              and (select n.state from gaia.job n where n.subsystem = d.subsystem and n.key = d.key)
                not in ('succeeded', 'cancelled'))
        for update of m skip locked))
    returning 1
), buckets as (
    -- A full bucket means the same as no row. Buckets that were used in the last minute stay.
    delete from gaia.limit_bucket
    where ctid = any (array(
        select b.ctid
        from gaia.limit_bucket b
        where b.at < now() - interval '1 minute' and exists (select from now_leading)
          and not exists (
            select from gaia.limit_rule r
            where r.name = b.rule and b.ahead - extract(epoch from now() - b.at) > -r.burst / r.rate)
        for update of b skip locked))
    returning 1
), actions as (
    delete from gaia.operator_action where at < now() - interval '90 days' and exists (select from now_leading)
), bulk_actions as (
    delete from gaia.bulk_action
    where not has_rows and created_at < now() - interval '90 days' and exists (select from now_leading)
), cron_jobs as (
    delete from gaia.cron_job
    where ctid = any (array(
        select r.ctid
        from gaia.cron_job r
        where exists (select from now_leading)
          and coalesce(
            (select j.state in ('succeeded', 'cancelled') from gaia.job j where j.subsystem = r.subsystem and j.key = r.key), true)
        for update of r skip locked))
), cron_skips as (
    delete from gaia.cron_skip
    where ctid = any (array(
        select ctid from gaia.cron_skip where at < now() - interval '90 days' and exists (select from now_leading)
        for update skip locked))
), closings as (
    delete from gaia.limit_closed
    where ctid = any (array(
        select ctid from gaia.limit_closed where until < now() and exists (select from now_leading) for update skip locked))
    returning 1
)
select (select count(*) from workers) + (select count(*) from waiters) + (select count(*) from cancellations)
    + (select count(*) from dead_letters) + (select count(*) from buckets) + (select count(*) from closings) as removed;
