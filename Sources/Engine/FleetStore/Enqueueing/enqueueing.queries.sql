-- How programs store new jobs, and compare them with stored jobs that have the same keys.

-- name: schedule :many
-- returns: JobIdentity
-- null: @options[], @producers[]
-- Stores new jobs, each with a row in gaia.scheduled_job. Skips a job if its key is taken, if it would expire during its delay, or if its
-- subsystem cannot honour its options. A job with @is_published is 'queued' instead, and the caller publishes its message.
with wanted as (
    select * from unnest(
        @subsystems::text[], @keys::text[], @types::text[], @payloads::text[], @options::text[], @producers::text[], @delays_ms::int8[],
        @expires_in_delay::bool[], @is_published::bool[]
    ) with ordinality as given (subsystem, key, type, payload, options, producer, delay_ms, expires_in_delay, is_published, number)
    where (options is null or gaia.can_honour(subsystem, options::jsonb)) and not expires_in_delay
), made as (
    select subsystem, key, not_before from gaia.insert_jobs(array(
        select gaia.new_job(
            subsystem, key, type, payload, options::jsonb, case when is_published then 'queued' else 'scheduled' end, producer,
            not_before => case when not is_published then now() + gaia.from_ms(delay_ms) end,
            queued_at => case when is_published then now() end)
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
select gaia.jobs_arrived(array_agg(subsystem order by number), array_agg(key order by number))
from unnest(@subsystems::text[], @keys::text[]) with ordinality as given (subsystem, key, number)
where (select is_new from gaia.is_just_stored(given.subsystem, given.key));

-- name: noteRepeats :many
-- null: @reply_tos[], @correlation_ids[], error
-- Handles jobs that were enqueued again. If the stored job has ended, returns its result. Otherwise adds the repeat's reply queue to
-- gaia.waiter. We lock each job, so that its completion cannot miss the waiter. A job that another transaction has locked is skipped.
with seen as materialized (
    select given.number, given.reply_to as queue, coalesce(given.correlation_id, given.key) as reply_id, locked.*
    from unnest(@subsystems::text[], @keys::text[], @reply_tos::text[], @correlation_ids::text[])
        with ordinality as given (subsystem, key, reply_to, correlation_id, number),
    lateral (
        select subsystem, key, type, state, attempt, finished_at, output, errors, reply_to, correlation_id, is_plain from gaia.job
        where subsystem = given.subsystem and key = given.key
        for share skip locked) locked
), waiting as (
    select subsystem, key, queue, reply_id, is_plain from seen
    where finished_at is null and queue <> '' and (queue, reply_id) is distinct from (reply_to, coalesce(correlation_id, key))
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, queue, reply_id from waiting
    order by subsystem, key, queue, reply_id
    on conflict do nothing
)
select number, type, state, attempt, finished_at, output, gaia.result_error(errors)::text as error,
    (select gaia.attach_for_waiters(array_agg(subsystem), array_agg(key))::text
        from waiting where is_plain having count(*) > 0) as _attached
from seen;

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
        when not gaia.has_payload(job, given.payload) then job.payload end as payload,
    gaia.is_free(job) as is_free,
    -- False if the job has the hash of another payload than its own: a feature has blanked the payload, or somebody changed it by hand.
    details_removed or coalesce(payload_hash = gaia.text_hash(job.payload), true) as is_sound,
    case when erased and not details_removed then gaia.repeats_erased(job.type, job.payload, given.payload) else false end
        as repeats_erased,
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
select gaia.comes_after(subsystem, key, after::jsonb)
from unnest(@subsystems::text[], @keys::text[], @afters::text[]) with ordinality as given (subsystem, key, after, position)
order by position;

-- name: makeWait :many
-- returns: JobIdentity
-- Makes the jobs that `SQL.schedule` has just added in this transaction wait for their upstream jobs. If a job would create a cycle,
-- we delete it again and return it.
-- Each element of @afters is a JSON list of upstream jobs.
with added as materialized (
    select * from unnest(@subsystems::text[], @keys::text[], @afters::text[]) as given (subsystem, key, after)
    where (select is_new from gaia.is_just_stored(given.subsystem, given.key))
)
select subsystem, key from added where not gaia.put_after(subsystem, key, after::jsonb);

-- name: withdrawDependents :many
-- returns: JobIdentity
-- Runs after `SQL.makeWait`, in the same transaction. It gets the jobs of this batch that others in the batch wait for. If we did
-- not add one of them, its key may belong to an unrelated job, which our new jobs must not wait for. So we delete and return the new jobs
-- that wait for that key, directly or through others.
select subsystem, key from gaia.withdraw_jobs_after(@subsystems::text[], @keys::text[]);
