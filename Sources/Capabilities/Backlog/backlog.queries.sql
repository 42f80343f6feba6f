-- What workers do with the backlog: store delivered jobs, pick jobs, and settle them. The rules are in backlog.functions.sql.

-- name: storeJobs :many
-- null: @reply_tos[], @correlation_ids[], @subjects[], @traceparents[], @producers[], @backoffs[], @published_ats[], @deadlines_ms[]
-- null: @runs[], @groups[], @debounces_ms[], @debounces_max_ms[], @delays_ms[], @expires_ats[], @headers[], refusal
-- Stores delivered jobs, and locks those that are stored already. Returns the jobs that are new or can start, and those that we refuse.
-- We refuse a new job that would expire during its delay, or that has a priority or group in a subsystem whose mode is not 'fair'.
-- We also refuse one whose type the remote workers of its subsystem have not registered, as every other way of enqueueing does.
with arrived as materialized (
    select given.*, not_before, case
        when priority = 0 and group_name is null and not_before is null and type <> all (unserved.types)
            or exists (select from gaia.job_by_key(given.subsystem, given.key)) then null
        when type = any (unserved.types) then 'type'
        when not_before >= expires_at then 'expiry'
        when (priority <> 0 or group_name is not null) and not gaia.is_fair(subsystem) then 'mode' end as refusal
    from unnest(
        @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @reply_tos::text[], @correlation_ids::text[],
        @subjects::text[], @traceparents::text[], @producers::text[], @attempts_max::int4[], @repeatable::bool[], @backoffs::text[],
        @published_ats::timestamptz[], @deadlines_ms::int8[], @runs::text[], @priorities::int4[], @groups::text[], @group_skips::bool[],
        @debounces_ms::int8[], @debounces_max_ms::int8[], @delays_ms::int8[], @expires_ats::timestamptz[], @headers::text[]
    ) as given (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, repeatable, backoff,
        published_at, deadline_ms, run, priority, group_name, group_skips, debounce_ms, debounce_max_ms, delay_ms, expires_at, headers)
    cross join lateral (select now() + gaia.from_ms(delay_ms) as not_before) delayed
    cross join (
        select array(
            select type from (select distinct unnest(@types) as type offset 0) sent
            where case when (select is_remote and chooser is null from gaia.subsystem where name = split_part(type, '.', 1))
                then not gaia.takes(type) end) as types
        offset 0) unserved
), inserted as (
    select subsystem, key from gaia.insert_jobs((
        select array_agg(gaia.new_job(
            subsystem, key, type, payload, state => case when not_before is null then 'queued' else 'scheduled' end,
            not_before => not_before, queued_at => case when not_before is null then gaia.publish_time(published_at) end,
            payload_hash => gaia.text_hash(payload), reply_to => reply_to, correlation_id => correlation_id, subject => subject,
            traceparent => traceparent, producer => producer, run => run, attempts_max => attempts_max, repeatable => repeatable,
            backoff => backoff, deadline => gaia.from_ms(deadline_ms), expires_at => expires_at, priority => priority,
            group_name => group_name, group_skips => group_skips, debounce => gaia.from_ms(debounce_ms),
            debounce_max => gaia.from_ms(debounce_max_ms), headers => headers::jsonb))
        from arrived where refusal is null
    ), locks_stored => true)
), repeated as (
    update gaia.job set message_seen_at = null
    from (select * from arrived where refusal is null and (subsystem, key) not in (select subsystem, key from inserted)) repeat
    where job.subsystem = repeat.subsystem and job.key = repeat.key
      and gaia.has_same_envelope(job, repeat.type, repeat.subject, repeat.headers::jsonb)
      and job.payload_hash = gaia.text_hash(repeat.payload) and gaia.is_takeable(job)
    returning job.subsystem, job.key
)
select subsystem, key, null as refusal from inserted
union all
select subsystem, key, null from repeated
union all
select subsystem, key, refusal from arrived where refusal is not null;

-- name: admitStored :count
-- null: @reply_tos[], @correlation_ids[]
-- Run this after `SQL.storeJobs`, in the same transaction.
select gaia.admit_stored(@subsystems, @keys, @reply_tos, @correlation_ids);

-- name: pickJobs :one
-- null: @types, wait_ms
-- @workers, @epochs, @requests and @wanted have one element for each request. @types: null for all. @lacks: the roots that the workers
-- lack.
select cardinality(keys) as picked, wait_ms
from gaia.pick(
    the_subsystem => @subsystem, types => @types::text[], workers => @workers::int8[], epochs => @epochs::int4[],
    requests => @requests::text[], wanted => @wanted::int4[], lacks => @lacks::text[]);

-- name: takenJobs :many
-- null: reply_to, correlation_id, subject, traceparent, producer, backoff, group_name, run, headers
-- not null: taken_at
-- Returns the jobs that were picked for one request of a worker, in starting order.
select entry.subsystem, entry.key, taken_at, job.type, payload, reply_to, correlation_id, job.subject, traceparent,
    case when starts_with(producer, 'cron ') then producer else coalesce(sender, producer) end as producer,
    backoff, job.priority, job.group_name, group_skips, claimed_at is null as is_new,
    greatest(0, date_part('epoch', now() - greatest(since, retried_at, due_at)) * 1000)::int8 as age_ms, run, was_abandoned,
    headers::text as headers
from gaia.backlog entry, gaia.job_by_key(entry.subsystem, entry.key) job
where entry.worker = @worker and entry.epoch = @epoch and request = @request
order by taken_at, entry.priority desc, turn;

-- name: settleJobs :count
-- null: @pause_ms
select gaia.settle(@subsystem, @keys::text[], @taken_ats::timestamptz[], @is_published::bool, gaia.from_ms(@pause_ms::int8))::text,
    -- If the jobs are put back with a pause, notify idle workers, so that they look again when it ends.
    (select pg_notify('gaia_backlog', @subsystem)::text where @pause_ms::int8 is not null) as notified;

-- name: leaveJobs :count
select gaia.leave(@subsystem, @keys::text[], @taken_ats::timestamptz[], @roots::text[])::text as nothing;

-- name: backlogStates :many
-- null: wait_ms
select name, gaia.uses_backlog(name) as is_used, gaia.backlog_wait_ms(name) as wait_ms from unnest(@subsystems::text[]) as name;
