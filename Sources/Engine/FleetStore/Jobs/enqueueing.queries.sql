-- How programs store new jobs, and compare them with those that have the same keys.

-- name: enqueue
-- $1 type, $2 payload, $3 key
select gaia.enqueue($1, $2::jsonb, $3) as answer;

-- name: schedule
-- Adds jobs with their scheduled rows. A job is not added if its key is taken, or if its subsystem's mode cannot give what it asks for,
-- or if it would expire during its delay.
-- One array per column: $1 subsystem, $2 key, $3 type, $4 payload, $5 reply-to, $6 correlation id, $7 subject,
-- $8 traceparent, $9 producer, $10 attempts at most (0: the type's own), $11 delay in ms, $12 deadline in ms,
-- $13 backoff, $14 priority, $15 group, $16 whether the group skips a failure, $17 debounce and $18 its longest delay in ms,
-- $19 run, $20 expiry, $21 whether it would expire during its delay
with wanted as (
    select * from unnest(
        $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
        $10::int4[], $11::int8[], $12::int8[], $13::text[], $14::int4[], $15::text[], $16::bool[], $17::int8[], $18::int8[],
        $19::text[], $20::timestamptz[], $21::bool[]
    ) with ordinality as w (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
            delay_ms, deadline_ms, backoff, priority, group_name, group_skips, debounce_ms, debounce_max_ms, run,
            expires_at, expires_in_delay, number)
    where (priority = 0 and group_name is null or gaia.is_fair(subsystem)) and not expires_in_delay
), made as (
    insert into gaia.job (
        subsystem, key, type, state, attempts_max, payload, payload_hash, reply_to, correlation_id, subject,
        traceparent, producer, not_before, deadline, backoff, priority, group_name, group_skips, debounce, debounce_max, run,
        expires_at)
    select subsystem, key, type, 'scheduled', attempts_max, payload, sha256(convert_to(payload, 'UTF8')), reply_to,
        correlation_id, subject, traceparent, producer, now() + delay_ms * interval '1 millisecond',
        deadline_ms * interval '1 millisecond', backoff, priority, group_name, group_skips,
        debounce_ms * interval '1 millisecond', debounce_max_ms * interval '1 millisecond', run, expires_at
    from wanted
    order by subsystem, key
    on conflict (subsystem, key) do nothing
    returning subsystem, key, not_before
), listed as (
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    -- Jobs with the same delay get times a microsecond apart, so that the leader stages them in the order of the request.
    select subsystem, key,
        coalesce(
            nullif(not_before, now()) + (number - 1) * interval '1 microsecond',
            now() - (cardinality($2) - number) * interval '1 microsecond'),
        -- The job of an erased person ends when it is stored.
        case when not_before is null then 'answer' else 'scheduled' end
    from (
        -- Not a join, which could compare each job with every other.
        select subsystem, key, max(not_before) as not_before, max(number) as number
        from (select *, null::int8 as number from made union all select subsystem, key, null, number from wanted) both_lists
        group by subsystem, key having count(*) = 2
    ) numbered
    order by subsystem, key
    on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = excluded.reason
)
select subsystem, key from made;

-- name: reservePlaces
-- Ends the transaction of `SQL.schedule`. Gives the jobs that it has added their places in their groups.
-- $1 subsystems, $2 keys, in the order of their arrival
select gaia.reserve_places(array_agg(subsystem order by number), array_agg(key order by number))
from unnest($1::text[], $2::text[]) with ordinality as w (subsystem, key, number)
where (select j.xmin = pg_current_xact_id()::xid from gaia.job j where j.subsystem = w.subsystem and j.key = w.key);

-- name: noteRepeats
-- Adds the reply queues of repeats as waiters, or returns the result if the job has ended. As in `SQL.wait`, the job's row is locked
-- meanwhile. A job that another transaction has locked is not returned.
-- $1 subsystems, $2 keys, $3 reply-tos, $4 correlation ids
with seen as materialized (
    select n.number, n.reply_to as queue, coalesce(n.correlation_id, n.key) as id, j.*
    from unnest($1::text[], $2::text[], $3::text[], $4::text[]) with ordinality as n (subsystem, key, reply_to, correlation_id, number)
    cross join lateral (
        select subsystem, key, type, state, attempt, finished_at, output, errors, reply_to, correlation_id from gaia.job
        where subsystem = n.subsystem and key = n.key
        for share skip locked
    ) j
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, queue, id from seen
    where finished_at is null and queue <> '' and (queue, id) is distinct from (reply_to, coalesce(correlation_id, key))
    order by subsystem, key, queue, id
    on conflict do nothing
)
select number, type, state, attempt, finished_at, output, ((errors -> -1) - array['at', 'lost'])::text as error from seen;

-- name: freeKeys
-- $1 subsystems, $2 keys
select gaia.free_keys($1, $2) as freed;

-- name: compare
-- Compares jobs with those that exist under their keys. If the type is the same but the payload's text differs, the stored
-- payload is returned, since both may have the same content. If a job was discarded before it ran, its key is free for another
-- job.
-- $1 subsystems, $2 keys, $3 types, $4 payloads
select w.position, j.state, j.type = w.type as same_type,
    case when j.details_removed then case when not gaia.repeats_removed(j.type, j.erased, j.payload_hash, w.payload) then '' end
        -- A job from SQL has no hash until its payload is normalised.
        when not coalesce(j.payload_hash = sha256(convert_to(w.payload, 'UTF8')), j.payload = w.payload) then j.payload
        end as payload,
    gaia.is_free(j) as is_free,
    -- False if somebody changed the payload by hand.
    j.details_removed or coalesce(j.payload_hash = sha256(convert_to(j.payload, 'UTF8')), true) as is_sound,
    case when j.erased and not j.details_removed then gaia.repeats_erased(j.type, j.payload, w.payload) else false end as repeats_erased
from gaia.job j
join unnest($1::text[], $2::text[], $3::text[], $4::text[]) with ordinality as w (subsystem, key, type, payload, position)
  on j.subsystem = w.subsystem and j.key = w.key;
