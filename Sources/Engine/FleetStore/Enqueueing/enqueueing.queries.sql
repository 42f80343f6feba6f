-- How programs store new jobs, and compare them with stored jobs that have the same keys.

-- name: schedule :many
-- returns: JobIdentity
-- null: @reply_tos[], @correlation_ids[], @subjects[], @traceparents[], @producers[], @deadlines_ms[], @backoffs[], @groups[]
-- null: @debounces_ms[], @debounces_max_ms[], @runs[], @expires_ats[], @headers[]
-- Stores new jobs, each with a row in gaia.scheduled_job. Skips a job if its key is taken, if it would expire during its delay, or if it
-- has a priority or a group but its subsystem is not in the mode 'fair'.
-- A 0 in @attempts_max means the type's own limit. A job with @is_published is 'queued' instead, and the caller publishes its message.
with wanted as (
    select * from unnest(
        @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @reply_tos::text[], @correlation_ids::text[],
        @subjects::text[], @traceparents::text[], @producers::text[], @attempts_max::int4[], @delays_ms::int8[], @deadlines_ms::int8[],
        @backoffs::text[], @priorities::int4[], @groups::text[], @group_skips::bool[], @debounces_ms::int8[], @debounces_max_ms::int8[],
        @runs::text[], @expires_ats::timestamptz[], @expires_in_delay::bool[], @headers::text[], @is_published::bool[]
    ) with ordinality as given (
        subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max, delay_ms, deadline_ms,
        backoff, priority, group_name, group_skips, debounce_ms, debounce_max_ms, run, expires_at, expires_in_delay, headers,
        is_published, number)
    where (priority = 0 and group_name is null or gaia.is_fair(subsystem)) and not expires_in_delay
), made as (
    select subsystem, key, not_before from gaia.insert_jobs(array(
        select gaia.new_job(
            subsystem, key, type, payload, state => case when is_published then 'queued' else 'scheduled' end,
            not_before => case when not is_published then now() + gaia.from_ms(delay_ms) end,
            queued_at => case when is_published then now() end,
            payload_hash => gaia.text_hash(payload), reply_to => reply_to, correlation_id => correlation_id, subject => subject,
            traceparent => traceparent, producer => producer, run => run, attempts_max => attempts_max, backoff => backoff,
            deadline => gaia.from_ms(deadline_ms), expires_at => expires_at, priority => priority, group_name => group_name,
            group_skips => group_skips, debounce => gaia.from_ms(debounce_ms), debounce_max => gaia.from_ms(debounce_max_ms),
            headers => headers::jsonb)
        from wanted))
), listed as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    -- We set the due times a microsecond apart, so that the leader publishes jobs with the same delay in the given order.
    select subsystem, key,
        coalesce(
            nullif(not_before, now()) + (number - 1) * interval '1 microsecond',
            now() - (cardinality(@keys) - number) * interval '1 microsecond'),
        -- A job for an erased person ends as soon as it is stored, and has no not_before. The leader then publishes its result.
        case when not_before is null then 'answer' else 'scheduled' end
    from (
        -- Finds each new job's position in the input arrays. We group instead of joining, because a join could take quadratic time.
        select subsystem, key, max(not_before) as not_before, max(number) as number
        from (
            select *, null::int8 as number from made union all select subsystem, key, null, number from wanted where not is_published
        ) both_lists
        group by subsystem, key having count(*) = 2
    ) numbered
    order by subsystem, key
    on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = excluded.reason
)
select subsystem, key from made;

-- name: publishLater :count
-- Leaves it to the leader to publish these jobs, which `SQL.schedule` has stored as 'queued'. We skip those that a worker has claimed.
select gaia.publish_now(subsystem, key)::text as _scheduled
from (select * from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key) order by subsystem, key) given, lateral (
    select from gaia.job where subsystem = given.subsystem and key = given.key and claimed_at is null for no key update skip locked
) locked;

-- name: reservePlaces :count
-- Puts the jobs that `SQL.schedule` has just added at the end of their groups. Run it last in the same transaction.
-- Pass the jobs in the order of their arrival.
select gaia.reserve_places(array_agg(subsystem order by number), array_agg(key order by number))
from unnest(@subsystems::text[], @keys::text[]) with ordinality as given (subsystem, key, number)
where (select xmin = pg_current_xact_id()::xid from gaia.job where subsystem = given.subsystem and key = given.key);

-- name: noteRepeats :many
-- null: @reply_tos[], @correlation_ids[], error
-- Handles jobs that were enqueued again. If the stored job has ended, returns its result. Otherwise adds the repeat's reply queue to
-- gaia.waiter. We lock each job, so that its completion cannot miss the waiter. A job that another transaction has locked is skipped.
with seen as materialized (
    select given.number, given.reply_to as queue, coalesce(given.correlation_id, given.key) as reply_id, locked.*
    from unnest(@subsystems::text[], @keys::text[], @reply_tos::text[], @correlation_ids::text[])
        with ordinality as given (subsystem, key, reply_to, correlation_id, number),
    lateral (
        select subsystem, key, type, state, attempt, finished_at, output, errors, reply_to, correlation_id from gaia.job
        where subsystem = given.subsystem and key = given.key
        for share skip locked) locked
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, queue, reply_id from seen
    where finished_at is null and queue <> '' and (queue, reply_id) is distinct from (reply_to, coalesce(correlation_id, key))
    order by subsystem, key, queue, reply_id
    on conflict do nothing
)
select number, type, state, attempt, finished_at, output, gaia.result_error(errors)::text as error from seen;

-- name: freeKeys :one
select gaia.free_keys(@subsystems, @keys) as freed;

-- name: compare :many
-- null: @subjects[], @headers[], @senders[], payload, difference
-- Compares new jobs with the stored jobs that have the same keys. If two payloads differ as text, we return the stored one, so that the
-- caller can compare them as JSON. `is_free` means that the stored job was discarded before it ran, so its key can be reused.
select given.position, job.state,
    gaia.has_same_envelope(job, given.type, given.subject, given.headers::jsonb)
        and gaia.token_can_compare(job, given.sender) is not false as can_be_same,
    case when details_removed then case when not gaia.repeats_removed(job.type, erased, payload_hash, given.payload) then '' end
        -- A job from SQL has no hash until its payload is normalised.
        when not coalesce(payload_hash = gaia.text_hash(given.payload), job.payload = given.payload) then job.payload
        end as payload,
    gaia.is_free(job) as is_free,
    -- False if somebody changed the payload by hand.
    details_removed or coalesce(payload_hash = gaia.text_hash(job.payload), true) as is_sound,
    case when erased and not details_removed then gaia.repeats_erased(job.type, job.payload, given.payload) else false end as repeats_erased,
    -- It counts only if the job turns out to be a conflict. Null if the sender must not know.
    case when gaia.token_can_compare(job, given.sender) is not false then
        case when gaia.has_same_envelope(job, given.type, given.subject, given.headers::jsonb) then 'payload'
            else gaia.job_difference(job, given.type, given.subject, given.headers::jsonb) end end as difference
from unnest(@subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @subjects::text[], @headers::text[], @senders::text[])
    with ordinality as given (subsystem, key, type, payload, subject, headers, sender, position),
    gaia.job_by_key(given.subsystem, given.key) job;

-- name: hasDependencies :many
-- Whether each of these jobs waits, or waited, for all of its upstream jobs.
-- Each element of @afters is a JSON list of upstream jobs.
select gaia.has_dependencies(subsystem, key, after::jsonb)
from unnest(@subsystems::text[], @keys::text[], @afters::text[]) with ordinality as given (subsystem, key, after, position)
order by position;

-- name: makeWait :many
-- returns: JobIdentity
-- Makes the jobs that `SQL.schedule` has just added in this transaction wait for their upstream jobs. If a job would create a cycle,
-- we delete it again and return it.
-- Each element of @afters is a JSON list of upstream jobs.
with added as materialized (
    select * from unnest(@subsystems::text[], @keys::text[], @afters::text[]) as given (subsystem, key, after)
    where (select xmin = pg_current_xact_id()::xid from gaia.job where job.subsystem = given.subsystem and job.key = given.key)
)
select subsystem, key from added where not gaia.make_wait(subsystem, key, after::jsonb);

-- name: withdrawDependents :many
-- returns: JobIdentity
-- Runs after `SQL.makeWait`, in the same transaction. It gets the jobs of this batch that others in the batch wait for. If we did
-- not add one of them, its key may belong to an unrelated job, which our new jobs must not wait for. So we delete and return the new jobs
-- that wait for that key, directly or through others.
with recursive doubtful (subsystem, key, is_added) as (
    select subsystem, key, false from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key)
    where (select xmin = pg_current_xact_id()::xid from gaia.job where job.subsystem = given.subsystem and job.key = given.key) is not true
    union
    select dependency.subsystem, dependency.key, true
    from doubtful, gaia.dependencies_on(doubtful.subsystem || '/' || doubtful.key) dependency
    where (select xmin = pg_current_xact_id()::xid from gaia.job where job.subsystem = dependency.subsystem and job.key = dependency.key)
), dependencies as (
    delete from gaia.dependency using doubtful
    where is_added and dependency.subsystem = doubtful.subsystem and dependency.key = doubtful.key
)
delete from gaia.job using doubtful where is_added and job.subsystem = doubtful.subsystem and job.key = doubtful.key
returning job.subsystem, job.key;
