-- Sends signals to jobs: see docs/how-to/steps.md. gaia.end_waits later delivers each signal to a step that waits for it.

-- Whether a newer job can replace this one. Such a job cannot get a signal.
create or replace function gaia.is_debounced(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    if job.is_plain is not false then
        return false;
    end if;
    return (select debounce is not null from gaia.job_order_of(job.subsystem, job.key));
end $$;

-- Implements gaia.signal, with the payload as text. Our own programs call it directly, because jsonb cannot store all valid JSON.
-- - can_read: whether the sender may read the job. Otherwise the key of another sender's signal is a conflict, whatever its payload is,
--   because the answer would confirm a guess.
create or replace function gaia.send_signal(
    job text, name text, the_payload text, key text, the_sender text default null, can_read boolean default true)
returns text
language plpgsql set enable_seqscan = off set jit = off as $$
#variable_conflict use_variable
declare
    limits constant pg_catalog.record := gaia.step_limits();
    unread_bytes_max constant integer := 4 << 20;
    the_subsystem constant pg_catalog.text := split_part(job, '/', 1);
    the_key constant pg_catalog.text := substr(job, strpos(job, '/') + 1);
    flaw constant pg_catalog.text := coalesce(gaia.flaw_in_step_name(name), 'the signal ''' || name || ''' ' || case
        when (job ~ '^[^/]+/[^\x01-\x1f\x7f]+$' and octet_length(the_key) <= 200) is not true then 'needs its job as SUBSYSTEM/KEY'
        when not exists (select from gaia.known_subsystem where known_subsystem.name = the_subsystem)
            then format('is for the subsystem ''%s'', which does not exist; write SUBSYSTEM/KEY', the_subsystem)
        when octet_length(key) not between 1 and 200 or key ~ '[\x01-\x1f\x7f]' then 'needs a key of 1 to 200 bytes of printable text'
        when octet_length(the_payload) > limits.signal_bytes then format(
            'has a payload of %s bytes, and the limit is %s; send a reference instead', octet_length(the_payload), limits.signal_bytes)
        end);
    known gaia.signal;
    receiver gaia.job;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
    key := coalesce(key, name);
    select * into receiver from gaia.job_by_key(the_subsystem, the_key);
    insert into gaia.signal (subsystem, key, signal_key, name, payload, is_early, sender)
    values (
        the_subsystem, the_key, key, name, case when the_payload = 'null' or not gaia.is_erased(receiver) then the_payload end,
        receiver.key is null, the_sender)
    on conflict on constraint signal_pkey do nothing;
    if not found then
        select * into known from gaia.signal where signal.key = the_key and signal.subsystem = the_subsystem and signal.signal_key = key;
        if known.name <> name or not gaia.is_same_json(known.payload, the_payload)
            or not can_read and known.sender <> the_sender and known.payload <> 'null'
        then
            raise exception 'the key ''%'' belongs to another signal for %', key, job
                using errcode = 'unique_violation', hint = format('give this signal ''%s'' a key of its own', name);
        end if;
        return 'duplicate';
    end if;
    -- We check after the insert, so that a repeated signal gets 'duplicate' instead of one of these errors. An error undoes the insert.
    -- A job that has failed keeps the signal for its retry, unless it was dropped.
    if receiver.state in ('succeeded', 'cancelled') or receiver.is_dropped then
        raise exception 'the signal ''%'' was not sent: % has ended as %', name, job, receiver.state
            using errcode = 'object_not_in_prerequisite_state', hint = case receiver.state
                when 'succeeded' then 'check the key, or enqueue a new job' else 'retry the job, and then send the signal' end;
    elsif gaia.is_debounced(receiver) then
        raise exception 'the signal ''%'' was not sent: % is debounced, so another job can run in its place', name, job
            using errcode = 'object_not_in_prerequisite_state', hint = 'send signals only to jobs without a debounce';
    elsif (select count(*) > limits.signals or sum(octet_length(signal.payload)) > unread_bytes_max
        from gaia.signal where signal.key = the_key and signal.subsystem = the_subsystem and signal.read_by is null) then
        raise exception 'the signal ''%'' was not sent: % can keep at most % signals with % bytes that it has not read',
            name, job, limits.signals, unread_bytes_max
            using errcode = 'program_limit_exceeded', hint = 'send it again when the job has read some';
    end if;
    perform gaia.wake_later(the_subsystem, the_key);
    return 'sent';
end $$;

-- Sends a signal to a job, which need not exist yet. It takes effect when the caller's transaction commits, and locks no job.
--   select gaia.signal('shop/order-17', 'approved', '{"by": "ada"}', 'approval-4711');
-- `key` makes a repeat harmless. Without one, the name is the key, so the job gets this signal once. Returns 'sent' or 'duplicate'.
-- Errors: object_not_in_prerequisite_state (55000) if the job has ended; unique_violation (23505) if the key belongs to another
-- signal; program_limit_exceeded (54000) if too many signals wait; invalid_parameter_value (22023); insufficient_privilege (42501).
create or replace function gaia.signal(job text, name text, payload jsonb default 'null', key text default null) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    sender pg_catalog.text := '';
    can_read boolean := true;
begin
    if gaia.needs_grants(gaia.caller()) then
        perform gaia.require_signal_grant(job);
        -- Roles that inherit their grant from the same role count as one sender.
        sender := (
            select 'sql ' || min(role) from gaia.caller_grants(), unnest(grants) held where held = '*' or starts_with(held, 'signal:'));
        can_read := gaia.has_grant('read', coalesce((select type from gaia.job_named(job)), split_part(job, '/', 1)));
    end if;
    if gaia.is_too_deep(payload) then
        raise exception 'the signal ''%'' has a payload that nests deeper than 100 levels; flatten it', name
            using errcode = 'invalid_parameter_value';
    end if;
    return gaia.send_signal(job, name, coalesce(payload, 'null')::text, key, sender, can_read);
end $$;
