-- How services enqueue jobs in their own transactions.
--
-- A public function only turns its arguments into a job's options: see inserting.functions.sql. All then call gaia.enqueue_job, which
-- checks the job, and stores it or treats it as a repeat.

-- Enqueues a job in the caller's transaction. The job is published after the commit, and never if the transaction is rolled back.
--   select gaia.enqueue('api.request.v1', '{"url": "http://…"}', 'order-17');
--   select gaia.enqueue('api.request.v1', '{"url": "http://…"}', 'order-18', delay => interval '5 minutes');
--   select gaia.enqueue('api.request.v1', '{"url": "http://…"}', 'order-19', group_name => 'customer-7', priority => 5);
-- Returns 'scheduled', or 'duplicate' if the same job exists already. Errors:
-- - unique_violation (23505): a different job has the same key.
-- - invalid_parameter_value (22023): the type or the key is malformed, the payload is too large, or the fleet does not know the type. An
--   unknown type is an error and not a warning, because hardly any program reads warnings, and the job would wait for ever.
-- - insufficient_privilege (42501): the caller is an application, and lacks a grant. See grants.functions.sql.
create or replace function gaia.enqueue(
    type text, payload jsonb, key text, delay interval default '0', reply_to text default null,
    correlation_id text default null, subject text default null, max_attempts integer default 0,
    deadline interval default null, backoff text default null, priority integer default 0,
    group_name text default null, group_failure text default null, debounce interval default null, debounce_max interval default null,
    run text default null, expires_at timestamptz default null, traceparent text default null, headers jsonb default null
) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    return gaia.enqueue_job(type, payload, key, delay, jsonb_build_object(
        'reply_to', reply_to, 'correlation_id', correlation_id, 'subject', subject, 'max_attempts', nullif(max_attempts, 0),
        'deadline_ms', gaia.duration_option(deadline), 'backoff', backoff, 'priority', nullif(priority, 0), 'group', group_name,
        'group_failure', group_failure, 'debounce_ms', gaia.duration_option(debounce),
        'debounce_max_ms', gaia.duration_option(debounce_max), 'run', run, 'expires_at', gaia.time_option(expires_at),
        'traceparent', traceparent, 'headers', headers));
end $$;

-- Enqueues a feature's own job, whose type the fleet need not know yet.
--   select gaia.enqueue_known('notes.review.v1', '{}', 'review-7', options => '{"backoff": "fixed 10s"}');
create or replace function gaia.enqueue_known(type text, payload jsonb, key text, delay interval default '0', options jsonb default '{}')
returns text
language plpgsql as $$
begin
    return gaia.enqueue_job(type, payload, key, delay, options, is_known => true);
end $$;

-- Enqueues a job, with the answers and errors of gaia.enqueue. An option that is null counts as absent.
-- - sent_payload: the payload as its sender wrote it. In jsonb, its members are sorted.
-- - inherits_subject: the job is a child that has its parent's subject: see gaia.is_for_same_party.
-- - is_known: we check neither that the fleet knows the type, nor the size of the payload.
-- - producer, sender, is_attached: as in gaia.new_job.
create or replace function gaia.enqueue_job(
    type text, payload jsonb, key text, delay interval, options jsonb, sent_payload text default null, producer text default 'sql',
    sender text default null, inherits_subject boolean default false, is_attached boolean default false, is_known boolean default false
) returns text
language plpgsql as $$
#variable_conflict use_variable
declare
    the_subsystem constant pg_catalog.text := split_part(type, '.', 1);
    is_application constant boolean := gaia.needs_grants(gaia.caller());
    arriving gaia.new_job;
    existing gaia.job;
begin
    delay := coalesce(delay, '0');
    perform gaia.check_job(type, payload, key);
    options := jsonb_strip_nulls(coalesce(options, '{}'));
    if delay <> '0' or gaia.has_engine_options(options) then
        options := gaia.checked_options(options, delay);
    end if;
    if gaia.attached_part(options) <> '{}' then
        options := gaia.checked_attached_options(options);
    end if;
    if is_application then
        producer := gaia.require_job_grants(type, payload, key, options ->> 'group', options ->> 'run', options ->> 'reply_to');
        sender := 'sql ' || gaia.caller();
    end if;
    arriving := gaia.new_job(
        the_subsystem, key, type, case when sent_payload is null then payload::text else gaia.with_member_order(payload, sent_payload) end,
        options, 'scheduled', producer, sender, not_before => now() + delay, is_normalised => false, is_attached => is_attached);
    while not gaia.store_enqueued(arriving) loop
        continue when gaia.free_keys(array[the_subsystem], array[key]) > 0;
        select * into existing from gaia.job where job.subsystem = the_subsystem and job.key = key;
        -- If the job that had the key was deleted meanwhile, try the insert again.
        continue when not found;
        perform gaia.accept_repeat(existing, type, payload, options, inherits_subject, is_application);
        return 'duplicate';
    end loop;
    -- These checks do not apply to a repeat. Raising rolls back the new job. The condition saves the calls for a job that passes.
    if not is_known and (not gaia.takes(type) or octet_length(payload::text) > gaia.payload_limit()) then
        perform gaia.check_known_type(type), gaia.check_payload_size(payload);
    end if;
    return 'scheduled';
end $$;

-- Stores a checked job, for the leader to publish when it is due. Returns false if its key is taken.
create or replace function gaia.store_enqueued(job gaia.new_job) returns boolean
language plpgsql as $$
declare
    has_ended boolean;
begin
    select finished_at is not null into has_ended from gaia.insert_jobs(array[job]);
    if not found then
        return false;
    end if;
    if gaia.attached_part(job.options) <> '{}' then
        perform gaia.job_enqueued(job);
    end if;
    if job.options ? 'expires_at' then
        if job.not_before > now() and job.not_before >= (job.options ->> 'expires_at')::timestamptz then
            raise exception 'the job would expire during its delay; shorten the delay, or let it expire later'
                using errcode = 'invalid_parameter_value';
        end if;
    end if;
    -- A job for an erased person ends as soon as it is stored. The leader then publishes its result at once.
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    values (
        job.subsystem, job.key, case when has_ended then now() else job.not_before end,
        case when has_ended then 'answer' else 'scheduled' end);
    return true;
end $$;

-- Handles a job that arrives under the key of `existing`. Raises unique_violation (23505) unless it is the same job.
create or replace function gaia.accept_repeat(
    existing gaia.job, the_type text, payload jsonb, options jsonb, inherits_subject boolean, is_application boolean) returns void
language plpgsql as $$
declare
    queue constant pg_catalog.text := options ->> 'reply_to';
    reply_id constant pg_catalog.text := coalesce(options ->> 'correlation_id', existing.key);
    is_same boolean;
begin
    if is_application and not (existing.type = the_type and gaia.can_compare(existing)) then
        raise exception 'the key ''%'' belongs to another job of the subsystem %', existing.key, existing.subsystem
            using errcode = 'unique_violation',
            hint = format('use another key for this job; to repeat the job of another producer, you need the grant read:%s', the_type);
    end if;
    begin
        is_same := gaia.has_same_envelope(existing, the_type, options ->> 'subject', options -> 'headers', inherits_subject) and case
            when existing.details_removed then gaia.repeats_removed(the_type, existing.erased, existing.payload_hash, payload::text)
            when existing.erased then gaia.repeats_erased(the_type, existing.payload, payload::text)
            else existing.payload::jsonb = payload end;
    exception when data_exception then
        -- The existing payload is valid JSON that jsonb cannot store, such as "\u0000". So it differs from this one.
        is_same := false;
    end;
    if is_same is not true then
        raise exception 'the key ''%'' belongs to another job of the subsystem %, with another %', existing.key, existing.subsystem,
            gaia.job_difference(existing, the_type, options ->> 'subject', options -> 'headers', inherits_subject)
            using errcode = 'unique_violation', hint = 'if this is meant to be another job, use a new key';
    end if;
    -- If the stored job has ended or has another reply address, this caller would get no result. So we add the caller as a waiter.
    if queue <> '' and (existing.finished_at is not null
        or (queue, reply_id) is distinct from (existing.reply_to, coalesce(existing.correlation_id, existing.key)))
    then
        perform gaia.add_waiter(existing.subsystem, existing.key, queue, reply_id);
    end if;
end $$;

-- Adds a queue that gets the job's result, now or when the job ends. We do not lock the job, because the caller's transaction can be long.
-- The leader attaches the job after the commit, or publishes its result: see gaia.wake_job.
create or replace function gaia.add_waiter(the_subsystem text, the_key text, the_queue text, the_id text) returns void
language plpgsql as $$
begin
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id) values (the_subsystem, the_key, the_queue, the_id)
    on conflict do nothing;
    perform gaia.wake_later(the_subsystem, the_key);
end $$;

-- Makes sure that these plain jobs answer their new waiters. The caller has only a share lock, which other repeats can hold too. In that
-- case we leave it to the leader, as gaia.add_waiter does.
create or replace function gaia.attach_for_waiters(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    perform gaia.wake_later(subsystem, key) from unnest(subsystems, keys) as given (subsystem, key)
    where not gaia.try_attach(subsystem, key);
end $$;

-- Whether this transaction has stored the job. Ask only in a transaction that has updated no older job.
create or replace function gaia.is_just_stored(the_subsystem text, the_key text) returns table (is_new boolean)
language sql stable as $$
    select (select xmin = pg_current_xact_id()::xid from gaia.job where subsystem = the_subsystem and key = the_key) is true
$$;
