-- Deletes what the ledger no longer needs.

-- name: retainRanges :many
-- returns: RetentionRange
-- not null: type, part, start
-- Lists each combination of type and `kept_as` with the time of its oldest job. Each takes a few lookups in the indexes job_kept and
-- job_batch_type.
with recursive known (type) as (
    select '' collate "C"
    union all
    select least(
        (select type from gaia.kept_job where kept_from is not null and type > known.type order by type limit 1),
        (select type from gaia.job_batch where type > known.type order by type limit 1))
    from known where type is not null
)
select type, part, start
from known, unnest('{details,discarded,succeeded}'::text[]) part, lateral (
    select least(
        (select kept_from from gaia.kept_job where type = known.type and kept_as = part and kept_from is not null order by 1 limit 1),
        (select min((select created_at from gaia.job_batch where type = known.type and kept_as = kind order by 1 limit 1))
            from unnest(gaia.batches_for(part)) kind))
    offset 0) oldest (start)
where start is not null
order by type, part;

-- name: retainAwaited :one
-- Returns the time, and whether something that waits for a job that has not arrived is old enough to be deleted.
select now(),
    exists (
        select from gaia.cancellation
        where requested_at < due and not exists (select from gaia.job_by_key(cancellation.subsystem, cancellation.key)))
    or exists (select from gaia.run_cancellation where requested_at < due)
    or gaia.has_early_signals(due)
    or exists (select from gaia.waiter where created_at < due) as is_due
from (select now() - @hours::int4 * interval '1 hour') ages (due);

-- name: retain :optional
-- null: next
-- @time_ms: the retention time of @kept_as. @key_time_ms: how long to keep the jobs' rows.
with round as materialized (
    select gaia.retain(@type, @kept_as, gaia.from_ms(@time_ms::int8), gaia.from_ms(@key_time_ms::int8), @start) as outcome
    from gaia.leader where term = @term
)
select (outcome).deleted, (outcome).next from round;

-- name: retainSignals :one
-- Deletes old signals whose job never arrived, and returns how many it has looked at. @lag_ms, @unread: see `QueueLags`.
with old (sent_before, unread) as (
    select now() - @hours::int4 * interval '1 hour' - gaia.from_ms(@lag_ms::int8), @unread::text[] from gaia.leader where term = @term
)
select coalesce((select gaia.delete_early_signals(sent_before, unread, @at_most::int4) from old), 0) as count;

-- name: retainRest :count
-- Deletes old rows from the smaller tables, such as gone workers and dead letters. We leave locked rows to the next round.
-- @lag_ms, @unread: see `QueueLags`.
with now_leading as (
    select from gaia.leader where term = @term
), awaited (since) as (
    -- What has waited for a job since before this time can go, unless the job can still be in a queue.
    select now() - @hours::int4 * interval '1 hour' - gaia.from_ms(@lag_ms::int8) from now_leading
), workers as (
    delete from gaia.worker
    where state = 'gone' and gone_at < now() - @hours::int4 * interval '1 hour' and exists (select from now_leading)
), waiters as (
    delete from gaia.waiter
    where ctid = any (array(
        select ctid from gaia.waiter
        where created_at < (select since from awaited) and subsystem <> all (@unread::text[])
          and not exists (select from gaia.job_by_key(waiter.subsystem, waiter.key))
        for update skip locked))
), cancellations as (
    -- Delete only the requests to cancel whose job is not stored. gaia.delete_jobs deletes the others together with their jobs.
    delete from gaia.cancellation
    where ctid = any (array(
        select ctid from gaia.cancellation
        where requested_at < (select since from awaited) and subsystem <> all (@unread::text[])
          and not exists (select from gaia.job_by_key(cancellation.subsystem, cancellation.key))
          and not exists (select from gaia.dead_letter_by_key(cancellation.subsystem, cancellation.key) where dropped_at is null)
        for update skip locked))
), run_cancellations as (
    delete from gaia.run_cancellation
    where hash = any (array(
        select hash from gaia.run_cancellation
        where requested_at < (select since from awaited) and cardinality(@unread::text[]) = 0
          and not exists (select from gaia.jobs_of_run(run_cancellation.run))
          and not exists (select from gaia.dead_letters_of_run(run_cancellation.run) where dropped_at is null)
        for update skip locked))
), dead_letters as (
    -- Keep a dead letter while it has a dependent job that can still run, or its run has jobs. An operator can publish its message again
    -- at any time, so a cancel must still find it. But nobody tells us of a purge, so we give that up after 90 days.
    delete from gaia.dead_letter
    where ctid = any (array(
        select ctid from gaia.dead_letter
        where at < now() - @hours::int4 * interval '1 hour' and exists (select from now_leading)
          and (type is null or dropped_at is not null or at < now() - interval '90 days')
          and not exists (select from gaia.jobs_of_run(dead_letter.run))
          and not exists (
            select from gaia.dependencies_on(dead_letter.subsystem || '/' || dead_letter.key) dependency
            where (select state from gaia.job_by_key(dependency.subsystem, dependency.key)) not in ('succeeded', 'cancelled'))
        for update skip locked))
), buckets as (
    -- Delete rate-limit buckets that have refilled, because a missing row also means "full". Keep those used in the last minute.
    delete from gaia.limit_bucket
    where name = any (array(
        select name from gaia.limit_bucket bucket
        where at < now() - interval '1 minute' and exists (select from now_leading)
          and not exists (
            select from gaia.limit_rule rule
            where rule.name = bucket.rule and bucket.ahead - extract(epoch from now() - bucket.at) > -rule.burst / rule.rate)
        for update skip locked))
), unpublished as (
    -- These rows keep their jobs. If nobody decides about them, the jobs must not fill the disk.
    delete from gaia.unpublished
    where ctid = any (array(
        select ctid from gaia.unpublished
        where is_given_up and refused_at < now() - @hours::int4 * interval '1 hour' and exists (select from now_leading)
        for update skip locked))
), decodings as (
    delete from gaia.decoding
    where name = any (array(
        select name from gaia.decoding where at < now() - interval '1 day' and exists (select from now_leading) for update skip locked))
), missing_outputs as (
    delete from gaia.missing_output
    where ctid = any (array(
        select ctid from gaia.missing_output where at < now() - interval '1 hour' and exists (select from now_leading)
        order by at limit 200000 for update skip locked))
), used_keys as (
    -- By then, services have forgotten the idempotency keys of the deleted job.
    delete from gaia.noted_key
    where ctid = any (array(
        select ctid from gaia.noted_key
        where reason collate "C" = 'used' and noted_at < now() - interval '30 days' and exists (select from now_leading)
        order by noted_at limit 200000 for update skip locked))
), asked_keys as (
    -- A process that dies while a client waits for a job leaves its note behind. No wait takes this long.
    delete from gaia.noted_key
    where ctid = any (array(
        select ctid from gaia.noted_key
        where reason collate "C" = 'asked' and noted_at < now() - interval '1 day' and exists (select from now_leading)
        for update skip locked))
), actions as (
    delete from gaia.operator_action where at < now() - interval '90 days' and exists (select from now_leading)
), requests as (
    -- These rows let us recognise a repeated request id. Keep them for a day, but at most 100,000 for each sender, or 1,000 for a user.
    delete from gaia.request
    where ctid = any (array(
        select place
        from (select distinct sender from gaia.request where exists (select from now_leading)) senders, lateral (
            select ctid as place, sent_at, row_number() over (order by sent_at desc) as number
            from gaia.request where sender = senders.sender) sent
        where sent_at < now() - interval '1 day' or number > case when starts_with(sender, 'user:') then 1000 else 100000 end))
), cron_jobs as (
    delete from gaia.cron_job
    where exists (select from now_leading) and not gaia.is_unfinished(subsystem, key) and not exists (
        select from gaia.jobs_of_run(cron_job.key) job where job.state <> 'succeeded' and not gaia.is_not_needed(job.state, job.errors))
), cron_skips as (
    delete from gaia.cron_skip
    where ctid = any (array(
        select ctid from gaia.cron_skip where at < now() - interval '90 days' and exists (select from now_leading)
        for update skip locked))
), closures as (
    delete from gaia.limit_closed
    where name = any (array(
        select name from gaia.limit_closed where until < now() and exists (select from now_leading) for update skip locked))
)
select gaia.delete_old_actions(now() - interval '90 days')::text from now_leading;

-- name: retainHistory :one
-- Deletes old history. We keep the rows for minutes, hours and days about twice as long as the longest chart that uses them.
-- @at_most applies to each step size (minute, hour, day).
with now_leading as (
    select from gaia.leader where term = @term
), gone as (
    delete from gaia.history
    where ctid = any (array(
        select row_id
        from (values (60, 49), (3600, 15 * 24), (86400, 181 * 24)) kept (step_s, hours)
        cross join lateral (
            select ctid as row_id from gaia.history where step_s = kept.step_s and at < now() - kept.hours * interval '1 hour'
            limit @at_most::int4) expired
        where exists (select from now_leading)))
    returning 1
), senders as (
    delete from gaia.history_sender where at < now() - interval '7 days' and exists (select from now_leading)
)
select count(*) from gone;
