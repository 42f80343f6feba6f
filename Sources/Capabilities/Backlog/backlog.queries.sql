-- What workers do with the backlog: store delivered jobs, pick jobs, and settle them. Begin with backlog.functions.sql for the rules.

-- name: storeJobs :many
-- null: @options[], @producers[], @published_ats[], @delays_ms[], refusal
-- Stores delivered jobs, and locks those that are stored already. Returns the jobs that are new or can start, and those that we refuse.
-- We refuse a new job that would expire during its delay, or that has a priority or group in a subsystem whose mode is not 'fair'.
-- We also refuse one whose type the remote workers of its subsystem have not registered, as every other way of enqueueing does.
-- @attempts_max: the job's own, or else its type's default. 0 leaves it to the first claim.
with arrived as materialized (
    select subsystem, key, type, payload, options, producer, attempts_max, published_at, not_before, case
        when not is_ordered and not_before is null and type <> all (unserved.types)
            or exists (select from gaia.job_by_key(given.subsystem, given.key)) then null
        when type = any (unserved.types) then 'type'
        when not_before >= (options ->> 'expires_at')::timestamptz then 'expiry'
        when is_ordered and not gaia.is_fair(subsystem) then 'mode' end as refusal
    from unnest(
        @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @options::text[]::jsonb[], @producers::text[],
        @attempts_max::int4[], @published_ats::timestamptz[], @delays_ms::int8[]
    ) as given (subsystem, key, type, payload, options, producer, attempts_max, published_at, delay_ms)
    cross join lateral (select now() + gaia.from_ms(delay_ms) as not_before, (options ?| '{priority,group}') is true as is_ordered) timing
    cross join (
        select array(
            select type from (select distinct unnest(@types) as type offset 0) sent
            where case when (select is_remote and chooser is null from gaia.subsystem where name = split_part(type, '.', 1))
                then not gaia.takes(type) end) as types
        offset 0) unserved
), inserted as (
    select subsystem, key from gaia.insert_jobs((
        select array_agg(gaia.new_job(
            subsystem, key, type, payload, jsonb_set(coalesce(options, '{}'), '{max_attempts}', to_jsonb(attempts_max)),
            case when not_before is null then 'queued' else 'scheduled' end, producer, not_before => not_before,
            queued_at => case when not_before is null then gaia.publish_time(published_at) end, is_attached => true))
        from arrived where refusal is null
    ), locks_stored => true)
), repeated as (
    update gaia.job set message_seen_at = null, is_plain = false
    from (select * from arrived where refusal is null and (subsystem, key) not in (select subsystem, key from inserted)) repeat
    where job.subsystem = repeat.subsystem and job.key = repeat.key
      and gaia.has_same_envelope(job, repeat.type, repeat.options ->> 'subject', repeat.options -> 'headers')
      and gaia.has_payload(job, repeat.payload) and gaia.is_takeable(job)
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
-- null: options, producer
-- not null: taken_at
-- Returns the jobs that were picked for one request of a worker, in starting order.
select entry.subsystem, entry.key, taken_at, job.type, payload,
    -- A delivery has no deadline, so we need not call gaia.options_of for each job.
    gaia.delivered_part(jsonb_strip_nulls(
        gaia.options_in_row(job) || (select options from gaia.attached_options(job.subsystem, job.key))))::text as options,
    case when starts_with(producer, 'cron ') then producer else coalesce(sender, producer) end as producer, claimed_at is null as is_new,
    greatest(0, date_part('epoch', now() - greatest(since, retried_at, due_at)) * 1000)::int8 as age_ms, was_abandoned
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
