-- The ways to enqueue a job that can wait for other jobs: from SQL, as JSON, and from a handler.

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
    the_subsystem constant pg_catalog.text := split_part(type, '.', 1);
    answer pg_catalog.text;
    flawed pg_catalog.jsonb;
begin
    after := coalesce(nullif(after, 'null'), '[]');
    if jsonb_typeof(after) <> 'array' then
        raise exception '''after'' must be a JSON list, such as ["api/a"]' using errcode = 'invalid_parameter_value';
    end if;
    if jsonb_array_length(after) > 100000 then
        raise exception '''after'' can name at most 100000 jobs' using errcode = 'invalid_parameter_value',
            hint = 'let several jobs wait for a part each, and wait for those';
    end if;
    select entry into flawed
    from jsonb_array_elements(after) entry, lateral (select coalesce(entry ->> 'job', entry #>> '{}') as job) named
    where (job ~ '^[a-z][a-z0-9_-]*/[^\x01-\x1f\x7f]+$' and job !~ '^ordered/' and strpos(job, '/') <= 41
        and octet_length(job) - strpos(job, '/') <= 200
        and case jsonb_typeof(entry) when 'object'
            then entry - 'job' - 'always' - 'on_failure' = '{}' and coalesce(entry -> 'always', 'null') in ('true', 'false', 'null')
                and coalesce(entry -> 'on_failure', 'null') in ('true', 'false', 'null')
                and not entry @> '{"always": true, "on_failure": true}'
            else true end
    ) is not true
    limit 1;
    if found then
        raise exception '% in ''after'' does not name a job', left(flawed::text, 300) using errcode = 'invalid_parameter_value',
            hint = 'write "SUBSYSTEM/KEY", or {"job": "SUBSYSTEM/KEY"} with either "always": true or "on_failure": true';
    end if;
    if gaia.needs_grants(gaia.caller()) then
        -- The handler gets the outputs of these jobs.
        perform gaia.require_grant('read', subsystem) from (select distinct subsystem from gaia.upstreams(after) order by 1) upstream;
    end if;
    answer := gaia.enqueue(
        type, payload, key, delay, reply_to, correlation_id, subject, max_attempts, deadline, backoff, priority, group_name,
        group_failure, debounce, debounce_max, run, expires_at, traceparent, headers);
    if after = '[]' then
        return answer;
    elsif debounce is not null then
        raise exception 'a debounced job cannot wait for other jobs, because a job that does not wait can replace it'
            using errcode = 'invalid_parameter_value', hint = 'remove ''after'' or the debounce';
    elsif answer = 'scheduled' then
        if not gaia.make_wait(the_subsystem, key, after) then
            raise exception '%/% would wait for itself', the_subsystem, key using errcode = 'invalid_parameter_value',
                hint = 'remove the cycle from ''after''';
        end if;
    elsif not gaia.has_dependencies(the_subsystem, key, after) then
        raise exception 'the key ''%'' belongs to a job of the subsystem % that does not wait for these jobs', key, the_subsystem
            using errcode = 'unique_violation', hint = 'if this is meant to be another job, use a new key';
    end if;
    return answer;
end $$;

-- Removes the white space and the needless escapes from a JSON text. The members keep their order.
create or replace function gaia.compact_json(document text) returns text
language sql immutable as $$
    select string_agg(case when starts_with(token[1], '"') then token[1]::jsonb::text else token[1] end, '' order by position)
    from regexp_matches(document, '"(?:[^"\\]|\\.)*"|[^"[:space:]]+', 'g') with ordinality as tokens (token, position)
$$;

-- A job that was just enqueued as jsonb has sorted members. This gives it the text of its sender, unless erasing has changed the payload.
create or replace function gaia.keep_member_order(the_subsystem text, the_key text, given text) returns void
language plpgsql as $$
declare
    sorted constant pg_catalog.text := given::jsonb::text;
begin
    if replace(given, ' ', '') <> replace(sorted, ' ', '') then
        -- The sender's text can be much longer than the one that gaia.enqueue has measured: \u0436 has six bytes, and its letter two.
        if octet_length(given) > gaia.payload_limit() then
            given := gaia.compact_json(given);
            -- Numbers such as 1e0 can still make it too long. The job then runs with the sorted text.
            if octet_length(given) > gaia.payload_limit() then
                return;
            end if;
        end if;
        update gaia.job set payload = given where subsystem = the_subsystem and key = the_key and payload = sorted;
    end if;
end $$;

-- Enqueues a job that is given as in the HTTP API, with the further member `traceparent`. The Swift and Python libraries call this in the
-- application's transaction. One text is a parameter that every driver can pass unchanged. Answers and errors are those of gaia.enqueue.
--   select gaia.enqueue_json('{"type": "api.request.v1", "key": "order-17", "payload": {"url": "http://…"}, "delay_ms": 5000}');
create or replace function gaia.enqueue_json(document text) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    ms constant interval := '1 millisecond';
    ms_max constant bigint := gaia.to_ms(gaia.delay_max());
    job pg_catalog.record;
    unknown_member pg_catalog.text;
    answer pg_catalog.text;
    delay interval;
begin
    select * into job from jsonb_to_record(document::jsonb) as given (
        type text, key text, payload jsonb, after jsonb, delay_ms numeric, deadline_ms numeric, expires_at timestamptz,
        expires_in_ms numeric, reply_to text, correlation_id text, subject text, max_attempts numeric, backoff text, priority numeric,
        "group" text, group_failure text, debounce_ms numeric, debounce_max_ms numeric, run text, traceparent text, headers jsonb);
    select name into unknown_member from jsonb_each(document::jsonb) member (name, value)
    where not to_jsonb(job) ? name and (name, value) <> ('cron', 'null') limit 1;
    if found then
        raise exception 'a job in a transaction cannot have the member %', unknown_member using errcode = 'invalid_parameter_value';
    end if;
    if job.expires_at is not null and job.expires_in_ms is not null then
        raise exception 'give either expires_at or expires_in_ms' using errcode = 'invalid_parameter_value';
    end if;
    -- We round up, so that nothing starts or ends early.
    select ceil(job.delay_ms), ceil(job.deadline_ms), ceil(job.expires_in_ms), ceil(job.debounce_ms), ceil(job.debounce_max_ms)
    into job.delay_ms, job.deadline_ms, job.expires_in_ms, job.debounce_ms, job.debounce_max_ms;
    if job.delay_ms not between 0 and ms_max or exists (
        select from unnest(array[job.deadline_ms, job.expires_in_ms, job.debounce_ms, job.debounce_max_ms]) given
        where given not between 1 and ms_max) then
        raise exception 'a duration can be at most 10 years; delay_ms must be at least 0, and the others at least 1'
            using errcode = 'invalid_parameter_value';
    end if;
    -- Some encoders write 3 as 3.0.
    if job.max_attempts not between 1 and 1000 or job.priority not between -100 and 100
        or job.max_attempts <> trunc(job.max_attempts) or job.priority <> trunc(job.priority) then
        raise exception 'max_attempts must be a whole number from 1 to 1000, and the priority one from -100 to 100'
            using errcode = 'invalid_parameter_value';
    end if;
    -- PostgreSQL would read a time without an offset in the session's time zone.
    if job.expires_at is not null and document::jsonb ->> 'expires_at' !~* '^\d{4}-\d\d-\d\d[t ][0-9:.]+(z|[+-]\d\d:\d\d)$' then
        raise exception 'expires_at must be a time such as 2027-01-31T08:00:00Z' using errcode = 'invalid_parameter_value';
    end if;
    -- If an object has two members with one name, jsonb silently drops the first. We notice that because its text then has fewer colons.
    if cardinality(string_to_array(document, ':')) > cardinality(string_to_array(document::jsonb::text, ':')) then
        raise exception 'an object of the job has a member twice; remove one' using errcode = 'invalid_parameter_value';
    end if;
    job.expires_at := coalesce(job.expires_at, clock_timestamp() + job.expires_in_ms * ms);
    -- gaia.enqueue counts a delay from the start of the transaction, which can be long ago.
    delay := coalesce(job.delay_ms, 0) * ms + case when job.delay_ms > 0 then clock_timestamp() - now() else '0' end;
    if job.after is null then
        answer := gaia.enqueue(
            job.type, job.payload, job.key, delay, job.reply_to, job.correlation_id, job.subject, job.max_attempts::integer,
            job.deadline_ms * ms, job.backoff, job.priority::integer, job."group", job.group_failure, job.debounce_ms * ms,
            job.debounce_max_ms * ms, job.run, job.expires_at, job.traceparent, job.headers);
    else
        answer := gaia.enqueue_after(
            job.after, job.type, job.payload, job.key, delay, job.reply_to, job.correlation_id, job.subject, job.max_attempts::integer,
            job.deadline_ms * ms, job.backoff, job.priority::integer, job."group", job.group_failure, job.debounce_ms * ms,
            job.debounce_max_ms * ms, job.run, job.expires_at, job.traceparent, job.headers);
    end if;
    if answer = 'scheduled' then
        perform gaia.keep_member_order(split_part(job.type, '.', 1), job.key, document::json ->> 'payload');
    end if;
    return answer;
end $$;

-- Enqueues `jobs`, a JSON list of gaia.child_document, for the running parent job `the_key`.
-- If `next_key` names a follow-up job, that job waits for them too.
-- A new job without a subject gets its parent's, so that they are erased together. One without a run joins its parent's, unless debounced.
-- The new jobs wait until the parent succeeds or waits in a step. With `is_call`, or if the parent is undoing its steps, they do not.
-- `the_step` names the innermost step in whose body the parent enqueues them, if there is one.
-- Returns
-- - 'enqueued';
-- - 'fenced': the attempt no longer owns its job;
-- - 'absent': there is no job `next`;
-- - 'not-waiting': `next` does not wait for the attempt's job, so nothing keeps it from running before these jobs.
create or replace function gaia.fan_out(
    the_subsystem text, the_key text, the_token bigint, the_traceparent text, jobs jsonb, after jsonb,
    next_subsystem text, next_key text, is_always boolean, is_on_failure boolean default false, is_call boolean default false,
    the_step text default null
) returns text
language plpgsql as $$
declare
    children constant pg_catalog.jsonb := (
        select jsonb_agg(jsonb_build_object(
            'job', split_part(document ->> 'type', '.', 1) || '/' || (document ->> 'key'),
            'always', is_always, 'on_failure', is_on_failure))
        from jsonb_array_elements(jobs) document);
    child pg_catalog.jsonb;
    is_next_waiting boolean;
    parent gaia.job;
    is_held boolean;
    is_replacement boolean;
    child_subsystem pg_catalog.text;
begin
    if next_key is not null then
        -- Lock the follow-up job first, so that it cannot start before the new jobs have become its dependencies.
        select waits_for = 'jobs' into is_next_waiting from gaia.job where subsystem = next_subsystem and key = next_key for share;
        if not found then
            return 'absent';
        end if;
    end if;
    select * into parent from gaia.job
    where subsystem = the_subsystem and key = the_key and token = the_token and state = 'running' and gaia.lock_lives(worker, epoch, null);
    if not found then
        return 'fenced';
    end if;
    if next_key is not null and (
        is_next_waiting is not true or not gaia.depends_on(array[next_subsystem], array[next_key], the_subsystem, the_key)) then
        -- `next` does not wait for the parent. That is fine if an earlier attempt has already made `next` wait for the same new jobs.
        return case when gaia.has_dependencies(next_subsystem, next_key, children) then 'enqueued' else 'not-waiting' end;
    end if;
    is_held := not (is_call or parent.is_undoing);
    -- `after` can name a child that the handler enqueues later. The child of an earlier job with the parent's key must not stand in for it.
    if after <> '[]' then
        perform gaia.delete_left_over(parent, upstream.subsystem, upstream.key)
        from (select * from gaia.upstreams(after) order by subsystem, key) upstream;
    end if;
    -- Enqueue in key order, so that all transactions take their locks in the same order. Jobs with a group keep the order of the list.
    for child in
        select document from jsonb_array_elements(jobs) with ordinality as entry (document, number)
        order by case when document ? 'group' then number end, split_part(document ->> 'type', '.', 1), document ->> 'key'
    loop
        child_subsystem := split_part(child ->> 'type', '.', 1);
        is_replacement := false;
        if exists (select from gaia.job where subsystem = child_subsystem and key = child ->> 'key') then
            is_replacement := gaia.make_room(parent, child, after);
            -- A sender must not learn whether its payload equals that of a job which it cannot read. The parent's own children are
            -- exempt, because an earlier attempt may have enqueued them from a worker with another token.
            if exists (
                select from gaia.job_by_key(child_subsystem, child ->> 'key') stored
                where (stored.parent_subsystem, stored.parent_key) is distinct from (the_subsystem, the_key)
                  and not gaia.token_can_compare(stored, child ->> 'sender') and not gaia.is_free(stored))
            then
                raise exception 'the key ''%'' belongs to another job of the subsystem %', child ->> 'key', child_subsystem
                    using errcode = 'unique_violation', hint = 'if this is meant to be another job, use a new key';
            end if;
        end if;
        -- A parent with another subject can share this child, also one that stores it just now: see gaia.is_for_same_party.
        perform set_config('gaia.inherits_subject', (not child ? 'subject')::text, true);
        if gaia.enqueue_after(
            after, child ->> 'type', (child ->> 'payload')::jsonb, child ->> 'key', '0', child ->> 'reply_to', child ->> 'correlation_id',
            coalesce(child ->> 'subject', parent.subject), coalesce((child ->> 'max_attempts')::integer, 0),
            gaia.from_ms((child ->> 'deadline_ms')::bigint), child ->> 'backoff',
            coalesce((child ->> 'priority')::integer, 0), child ->> 'group', child ->> 'group_failure',
            gaia.from_ms((child ->> 'debounce_ms')::bigint), gaia.from_ms((child ->> 'debounce_max_ms')::bigint),
            coalesce(child ->> 'run', case when not child ? 'debounce_ms' then parent.run end),
            coalesce((child ->> 'expires_at')::timestamptz, now() + gaia.from_ms((child ->> 'expires_in_ms')::bigint)),
            headers => child -> 'headers'
        ) = 'scheduled' then
            perform gaia.keep_member_order(child_subsystem, child ->> 'key', child ->> 'payload');
            update gaia.job
            set parent_subsystem = the_subsystem, parent_key = the_key, parent_created_at = parent.created_at,
                producer = the_subsystem || '/' || the_key, traceparent = the_traceparent, sender = child ->> 'sender',
                is_child = fan_out.is_call, is_planned = is_held, has_own_run = run is not null and run is distinct from parent.run,
                has_own_subject = child ? 'subject', planned_in = case when is_held and the_step is not null then array[the_step] end,
                is_cleanup = is_cleanup or (parent.is_cleanup or parent.is_undoing) and run is not distinct from parent.run
            where subsystem = child_subsystem and key = child ->> 'key';
            if is_held then
                insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, plan_token, acyclic)
                values (child_subsystem, child ->> 'key', the_subsystem, the_key, false, the_token, true)
                on conflict do nothing;
                perform gaia.hold_back(child_subsystem, child ->> 'key');
            end if;
            if is_replacement then
                perform gaia.recall_dependents(child_subsystem, child ->> 'key');
            end if;
        elsif the_step is not null then
            -- Other code of the parent may have enqueued the child before. This step now relies on it too.
            update gaia.job set planned_in = planned_in || the_step
            where subsystem = child_subsystem and key = child ->> 'key' and is_planned and gaia.has_never_run(job)
              and (parent_subsystem, parent_key, parent_created_at) = (the_subsystem, the_key, parent.created_at)
              and the_step <> all (coalesce(planned_in, '{}'));
        end if;
    end loop;
    perform set_config('gaia.inherits_subject', '', true);
    if next_key is not null and not gaia.add_dependencies(next_subsystem, next_key, children, is_by_parent => true) then
        raise exception '%/% would wait for itself', next_subsystem, next_key using errcode = 'invalid_parameter_value',
            hint = 'jobs that run before it must not wait for it';
    end if;
    return 'enqueued';
end $$;
