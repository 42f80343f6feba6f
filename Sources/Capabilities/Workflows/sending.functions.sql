-- The ways to enqueue a job from SQL that can wait for other jobs: with parameters, and as JSON.

-- Enqueues a job like gaia.enqueue, but the job waits for the jobs in `after`.
--   select gaia.enqueue_after('["api/a", {"job": "api/b", "always": true}]', 'api.request.v1', '{"url": "http://…"}', 'report');
-- Errors: invalid_parameter_value (22023) for a malformed list or a cycle; unique_violation (23505) if the job exists and does not wait
-- for these jobs.
create or replace function gaia.enqueue_after(
    after jsonb, type text, payload jsonb, key text, delay interval default '0', reply_to text default null,
    correlation_id text default null, subject text default null, max_attempts integer default 0,
    deadline interval default null, backoff text default null, priority integer default 0,
    group_name text default null, group_failure text default null, debounce interval default null, debounce_max interval default null,
    run text default null, expires_at timestamptz default null, traceparent text default null, headers jsonb default null
) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp
-- Force index lookups, as FleetStore.keyed does: the caller's session may have planned these statements when the tables were empty.
set enable_seqscan = off set jit = off as $$
declare
    answer pg_catalog.text;
begin
    after := gaia.checked_upstreams(after);
    answer := gaia.enqueue(
        type, payload, key, delay, reply_to, correlation_id, subject, max_attempts, deadline, backoff, priority, group_name,
        group_failure, debounce, debounce_max, run, expires_at, traceparent, headers);
    if after <> '[]' then
        perform gaia.apply_upstreams(split_part(type, '.', 1), key, after, debounce is not null, answer);
    end if;
    return answer;
end $$;

-- Reads a job that is given as JSON, and returns its members without the payload and without nulls. Each has its proper type.
create or replace function gaia.members_of_job(document jsonb) returns jsonb
language plpgsql stable as $$
declare
    members pg_catalog.jsonb;
    unknown_member pg_catalog.text;
begin
    select to_jsonb(given) into members from jsonb_to_record(document) as given (
        type text, key text, after jsonb, delay_ms numeric, deadline_ms numeric, expires_at timestamptz, expires_in_ms numeric,
        reply_to text, correlation_id text, subject text, max_attempts numeric, backoff text, priority numeric, "group" text,
        group_failure text, debounce_ms numeric, debounce_max_ms numeric, run text, traceparent text, headers jsonb);
    select name into unknown_member from jsonb_object_keys(document) name
    where not members ? name and name <> 'payload' and (name, document -> name) <> ('cron', 'null') limit 1;
    if found then
        raise exception 'a job in a transaction cannot have the member %', unknown_member using errcode = 'invalid_parameter_value';
    end if;
    -- We round durations up, so that nothing starts or ends early.
    return (
        select coalesce(jsonb_object_agg(name, case
            when name ~ '_ms$' then to_jsonb(ceil((members ->> name)::numeric))
            -- to_jsonb has written it in the session's time zone.
            when name = 'expires_at' then document -> name else value end), '{}')
        from jsonb_each(members) member (name, value) where value <> 'null');
end $$;

-- Raises an error for what only a job in JSON can get wrong. `members` is from gaia.members_of_job.
create or replace function gaia.check_job_document(document text, members jsonb) returns void
language plpgsql stable as $$
declare
    max_attempts constant numeric := members ->> 'max_attempts';
    priority constant numeric := members ->> 'priority';
    flaw constant pg_catalog.text := case
        when members ?& '{expires_at,expires_in_ms}' then 'give either expires_at or expires_in_ms'
        when exists (
            select from jsonb_each_text(members) member (name, value)
            where case when name ~ '_ms$'
                then value::numeric not between case name when 'delay_ms' then 0 else 1 end and gaia.to_ms(gaia.delay_max()) end)
            then 'a duration can be at most 10 years; delay_ms must be at least 0, and the others at least 1'
        -- Some encoders write 3 as 3.0.
        when max_attempts not between 1 and 1000 or priority not between -100 and 100
            or max_attempts <> trunc(max_attempts) or priority <> trunc(priority)
            then 'max_attempts must be a whole number from 1 to 1000, and the priority one from -100 to 100'
        -- PostgreSQL would read a time without an offset in the session's time zone.
        when members ->> 'expires_at' !~* '^\d{4}-\d\d-\d\d[t ][0-9:.]+(z|[+-]\d\d:\d\d)$'
            then 'expires_at must be a time such as 2027-01-31T08:00:00Z'
        -- If an object has two members with one name, jsonb silently drops the first. Its text then has fewer colons.
        when cardinality(string_to_array(document, ':')) > cardinality(string_to_array(document::jsonb::text, ':'))
            then 'an object of the job has a member twice; remove one' end;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Enqueues a job that is given as in the HTTP API, with the further member `traceparent`. The Swift and Python libraries call this in the
-- application's transaction. One text is a parameter that every driver can pass unchanged. Answers and errors are those of gaia.enqueue.
--   select gaia.enqueue_json('{"type": "api.request.v1", "key": "order-17", "payload": {"url": "http://…"}, "delay_ms": 5000}');
create or replace function gaia.enqueue_json(document text) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
    job constant pg_catalog.jsonb := document::jsonb;
    members constant pg_catalog.jsonb := gaia.members_of_job(job);
    after pg_catalog.jsonb;
    delay interval;
    answer pg_catalog.text;
begin
    perform gaia.check_job_document(document, members);
    after := gaia.checked_upstreams(members -> 'after');
    -- gaia.enqueue_job counts a delay from the start of the transaction, which can be long ago.
    delay := gaia.from_ms(nullif((members -> 'delay_ms')::float8, 0)) + (clock_timestamp() - now());
    answer := gaia.enqueue_job(
        members ->> 'type', job -> 'payload', members ->> 'key', delay,
        gaia.with_expiry(members - '{type,key,after,delay_ms}'::text[], clock_timestamp()),
        sent_payload => document::json ->> 'payload', is_attached => after <> '[]');
    if after <> '[]' then
        perform gaia.apply_upstreams(split_part(members ->> 'type', '.', 1), members ->> 'key', after, members ? 'debounce_ms', answer);
    end if;
    return answer;
end $$;
