-- Deletes what the ledger no longer needs.

-- name: retainRanges
-- The ranges of the index job_kept with their oldest entries, by one lookup for each.
with recursive first (type, kept_as, kept_from) as (
    (select type collate "C", kept_as, kept_from from gaia.job where kept_from is not null order by 1, 2, 3 limit 1)
    union all
    select j.* from first f, lateral (
        -- With one comparison of both columns, PostgreSQL can read a whole range.
        (select type collate "C", kept_as, kept_from from gaia.job
            where kept_from is not null and type collate "C" = f.type and kept_as > f.kept_as order by 1, 2, 3 limit 1)
        union all
        (select type collate "C", kept_as, kept_from from gaia.job
            where kept_from is not null and type collate "C" > f.type order by 1, 2, 3 limit 1)
        limit 1) j
)
select type, kept_as, kept_from from first;

-- name: retain
-- $1 type, $2 kept_as, $3 its time in ms, $4 the time of the keys in ms, $5 start, $6 term
select (r).deleted, (r).next
from (
    select gaia.retain($1, $2, $3::int8 * interval '1 millisecond', $4::int8 * interval '1 millisecond', $5) as r
    from gaia.leader where term = $6
    offset 0
) done;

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
          -- Otherwise it goes with its job.
          and not exists (select from gaia.job j where j.subsystem = c.subsystem and j.key = c.key)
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
          -- As in gaia.job_need.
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
), requests as (
    -- A sender keeps its latest 100,000 requests, and a user a hundredth of that.
    delete from gaia.request
    where ctid = any (array(
        select old.ctid
        from (select distinct sender from gaia.request where exists (select from now_leading)) senders, lateral (
            select ctid from gaia.request where sender = senders.sender and sent_at < now() - interval '1 day'
            union all
            (select ctid from gaia.request where sender = senders.sender
             order by sent_at desc offset case when starts_with(senders.sender, 'user:') then 1000 else 100000 end)
        ) old))
), bulk_actions as (
    delete from gaia.bulk_action
    where not has_rows and created_at < now() - interval '90 days' and exists (select from now_leading)
), cron_jobs as (
    delete from gaia.cron_job
    where ctid = any (array(
        select r.ctid
        from gaia.cron_job r
        where exists (select from now_leading)
          and not gaia.is_unfinished(r.subsystem, r.key) and not exists (
              select from gaia.job j where j.run = r.key and j.state <> 'succeeded' and not gaia.is_not_needed(j.state, j.errors) offset 0)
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
