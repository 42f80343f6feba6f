-- What a job from SQL must be like. The capabilities check their own options, behind the door.

-- The longest delay, deadline and time until an expiry. `JobDocument.delayMax` in Swift is the same.
create or replace function gaia.delay_max() returns interval language sql immutable as $$ select interval '3650 days' $$;

-- Converts an interval to the milliseconds of an option. We keep a fraction, so that 0.9 ms is too short. PostgreSQL compares intervals
-- with years of 360 days, so '10 years' is within gaia.delay_max, although it has more seconds.
-- Most jobs lack the option, and `strict` then skips the call. PostgreSQL would set up an inlined expression in each transaction.
create or replace function gaia.duration_option(span interval) returns numeric
language plpgsql immutable strict as $$
begin
    return case when span <= gaia.delay_max() then least(extract(epoch from span), extract(epoch from gaia.delay_max()))
        else extract(epoch from span) end * 1000;
end $$;

-- Converts a time to the text of an option. gaia.time_text would lose an infinite time, and the era of a year BC.
create or replace function gaia.time_option(moment timestamptz) returns text
language plpgsql stable strict as $$
begin
    return case when moment < '0001-01-01Z' then '-infinity' when moment = 'infinity' then 'infinity' else gaia.time_text(moment) end;
end $$;

-- Replaces the option `expires_in_ms`, which counts from `since`, with `expires_at`.
create or replace function gaia.with_expiry(options jsonb, since timestamptz) returns jsonb
language sql stable as $$
    select options - 'expires_in_ms' || jsonb_strip_nulls(jsonb_build_object(
        'expires_at', coalesce(options ->> 'expires_at', gaia.time_option(since + gaia.from_ms((options ->> 'expires_in_ms')::float8)))))
$$;

-- Raises an error unless the type, the key and the payload of a job are well formed.
create or replace function gaia.check_job(type text, payload jsonb, key text) returns void
language plpgsql stable as $$
declare
    the_subsystem constant pg_catalog.text := split_part(type, '.', 1);
begin
    if type is null or type !~ '^[a-z][a-z0-9_-]*(\.[a-z][a-z0-9_-]*)*\.v[0-9]+$' or octet_length(type) > 120
        or octet_length(the_subsystem) > 40 or the_subsystem = 'ordered' then
        raise exception '''%'' is not a job type', type using errcode = 'invalid_parameter_value',
            hint = 'write it as SUBSYSTEM.NAME.vN in lower-case letters, digits, hyphens and underscores, as in api.request.v1';
    end if;
    if key is null or octet_length(key) not between 1 and 200 or key ~ '[\x01-\x1f\x7f]' then
        raise exception 'the idempotency key must be 1 to 200 bytes of printable text'
            using errcode = 'invalid_parameter_value', hint = 'hash a longer one';
    end if;
    if payload is null or jsonb_typeof(payload) <> 'object' then
        raise exception 'the payload of a job must be a JSON object' using errcode = 'invalid_parameter_value';
    end if;
    if gaia.is_too_deep(payload) then
        raise exception 'the payload nests deeper than 100 levels; flatten it' using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Raises an error unless the delay and the engine's own options are valid. Returns all options, without the engine's defaults.
create or replace function gaia.checked_options(options jsonb, delay interval) returns jsonb
language plpgsql as $$
begin
    if greatest(
        octet_length(options ->> 'reply_to'), octet_length(options ->> 'correlation_id'), octet_length(options ->> 'subject'),
        octet_length(options ->> 'traceparent')) > 255
    then
        raise exception 'reply_to, correlation_id, subject and traceparent can have at most 255 bytes each'
            using errcode = 'invalid_parameter_value';
    end if;
    if options ->> 'reply_to' = 'amq.rabbitmq.reply-to' then
        raise exception 'amq.rabbitmq.reply-to works only as the property reply_to of an AMQP message'
            using errcode = 'invalid_parameter_value', hint = 'name a queue instead';
    end if;
    -- A delay counts from the start of the transaction, so the part that has passed does not count for its limit.
    if (options ->> 'max_attempts')::numeric not between 0 and 1000
        or delay not between interval '0' and gaia.delay_max() + greatest(clock_timestamp() - now(), '0')
        or (options ->> 'deadline_ms')::numeric not between 1 and gaia.to_ms(gaia.delay_max()) then
        raise exception 'max_attempts must be 0 (the type''s own) to 1000, delay and deadline at most 10 years, deadline at least 1 ms'
            using errcode = 'invalid_parameter_value';
    end if;
    if (options ->> 'expires_at')::timestamptz not between '1970-01-01Z' and '9999-12-31 23:59:59.999999Z' then
        raise exception 'expires_at must be between the years 1970 and 9999, or null for never' using errcode = 'invalid_parameter_value';
    end if;
    if options ? 'backoff' then
        perform gaia.check_backoff(options ->> 'backoff');
    end if;
    if options -> 'headers' = '{}' then
        options := options - 'headers';
    elsif options ? 'headers' then
        perform gaia.check_headers(options -> 'headers');
    end if;
    return options;
end $$;

-- Raises an error unless this is a valid backoff. `Backoff` in Swift has the same rules.
create or replace function gaia.check_backoff(backoff text) returns void
language plpgsql immutable as $$
begin
    if backoff !~ '^(fixed \S+|(exponential|linear)( \S+){2}|schedule( \S+){1,50})$' or exists (
        select from unnest((string_to_array(backoff, ' '))[2:]) word, regexp_match(word, '^([0-9]{1,9})(ms|s|m|h|d)$') pause
        where (pause[1]::integer <= case pause[2] when 'd' then 1 when 'h' then 24 when 'm' then 1440 when 's' then 86400 else 86400000 end)
            is not true) then
        raise exception '''%'' is not a valid backoff', backoff using errcode = 'invalid_parameter_value',
            hint = 'examples: exponential 1s 10m, linear 30s 10m, fixed 5s, schedule 1s 30s 5m; a pause can be at most a day';
    end if;
end $$;

-- Raises an error unless these are valid headers of a job. `JobHeaders` in Swift has the same rules.
create or replace function gaia.check_headers(headers jsonb) returns void
language plpgsql immutable as $$
declare
    flaw pg_catalog.text := 'the headers must be an object of strings, such as {"tenant": "acme"}';
begin
    if jsonb_typeof(headers) = 'object' then
        select case
            when bool_or(jsonb_typeof(value) <> 'string') then flaw
            when count(*) > 32 or sum(octet_length(name) + octet_length(value #>> '{}')) > 4096
                then 'a job can have 32 headers with 4096 bytes in all; put more data into its payload'
            when bool_or(name collate "C" !~ '^[A-Za-z0-9_.-]{1,100}$')
                then 'the name of a header must be 1 to 100 ASCII letters, digits, hyphens, underscores and dots'
            when bool_or(value #>> '{}' ~ '[\x01-\x1f\x7f]') then 'the value of a header must be printable text' end
        into flaw from jsonb_each(headers) as header (name, value);
    end if;
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Raises an error if no worker would run a job of this type.
create or replace function gaia.check_known_type(type text) returns void
language plpgsql stable as $$
declare
    refusal pg_catalog.record;
begin
    if not gaia.takes(type) then
        select * into refusal from gaia.type_refusal(type);
        raise exception '%', refusal.cause using errcode = 'invalid_parameter_value', hint = refusal.hint;
    end if;
end $$;
