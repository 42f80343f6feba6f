-- Functions for services and operators: enqueue, cancel and resolve jobs. Each takes effect when the caller's transaction
-- commits.

-- Enqueues a job in the caller's transaction. The job is published after the commit, and never if the transaction is rolled back.
--   select gaia.enqueue('api.request.v1', '{"url": "http://…"}', 'order-17');
--   select gaia.enqueue('api.request.v1', '{"url": "http://…"}', 'order-18', delay => interval '5 minutes');
--   select gaia.enqueue('api.request.v1', '{"url": "http://…"}', 'order-19', group_name => 'customer-7', priority => 5);
-- Returns 'scheduled', or 'duplicate' if the same job exists already. A different job with the same key is an error:
-- unique_violation (23505). So is a malformed type or key, or a type that the fleet does not know: invalid_parameter_value
-- (22023). An unknown type is an error and not a warning, because hardly any program reads warnings, and the job would wait for
-- ever.
create or replace function gaia.enqueue(
    type text, payload jsonb, key text, delay interval default '0', reply_to text default null,
    correlation_id text default null, subject text default null, max_attempts integer default 0,
    deadline interval default null, backoff text default null, priority integer default 0,
    group_name text default null, group_failure text default null, debounce interval default null, debounce_max interval default null,
    run text default null, expires_at timestamptz default null
) returns text
language plpgsql as $$
#variable_conflict use_variable
declare
    answer text := gaia.enqueue_known(
        type, payload, key, delay, reply_to, correlation_id, subject, max_attempts, deadline, backoff, priority, group_name,
        group_failure, debounce, debounce_max, run, expires_at);
    refusal record;
begin
    -- Checked last, so that a malformed type gets its own error. This error rolls the insert back.
    if answer = 'scheduled' and not gaia.takes(type) then
        select * into refusal from gaia.type_refusal(type);
        raise exception '%', refusal.cause using errcode = 'invalid_parameter_value', hint = refusal.hint;
    end if;
    return answer;
end
$$;

-- Raises an error unless these options are valid. `Job.setOrder` in the program has the same rules.
create or replace function gaia.check_order(
    priority integer, group_name text, group_failure text, debounce interval, debounce_max interval) returns void
language plpgsql immutable as $$
declare
    flaw constant text := case
        when group_failure not in ('block', 'skip') then 'the rule for a failure in a group must be ''block'' or ''skip'''
        when debounce is null and debounce_max is not null then 'a longest delay needs a debounce; give the quiet time too'
        when group_name is null and debounce is not null then 'a debounce needs a group; name one'
        when group_name is null and group_failure is not null then 'a rule for a failure in a group needs a group; name one'
        when priority is null or priority not between -100 and 100 then 'the priority must be a whole number from -100 to 100'
        when octet_length(group_name) not between 1 and 200 or group_name ~ '[\x01-\x1f\x7f]'
            then 'the name of a group must be 1 to 200 bytes of printable text; hash a longer one'
        when debounce not between '1 millisecond' and '24 hours' then 'the quiet time of a debounce must be from 1 ms to a day'
        when debounce_max not between debounce and '24 hours'
            then 'the longest delay of a debounce must be at least its quiet time, and at most a day' end;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Has the result of a job sent to one more queue, now or when the job ends. It locks no job, because the caller's transaction can be long.
-- It runs with the owner's rights, for every role that can enqueue.
create or replace function gaia.add_waiter(the_subsystem text, the_key text, the_queue text, the_id text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id) values (the_subsystem, the_key, the_queue, the_id)
    on conflict do nothing;
    perform gaia.wake_later(the_subsystem, the_key);
end $$;
revoke execute on function gaia.add_waiter from public;

-- Does what gaia.enqueue does, without the check that the fleet knows the type.
create or replace function gaia.enqueue_known(
    type text, payload jsonb, key text, delay interval default '0', reply_to text default null,
    correlation_id text default null, subject text default null, max_attempts integer default 0,
    deadline interval default null, backoff text default null, priority integer default 0,
    group_name text default null, group_failure text default null, debounce interval default null, debounce_max interval default null,
    run text default null, expires_at timestamptz default null
) returns text
language plpgsql as $$
#variable_conflict use_variable
declare
    the_subsystem text := split_part(type, '.', 1);
    made boolean;
    has_ended boolean;
    existing gaia.job;
    is_same boolean;
begin
    if type is null or type !~ '^[a-z][a-z0-9-]*(\.[a-z][a-z0-9-]*)*\.v[0-9]+$' or octet_length(type) > 120
        or octet_length(the_subsystem) > 40 or the_subsystem = 'ordered' then
        raise exception '''%'' is not a job type', type using errcode = 'invalid_parameter_value',
            hint = 'write it as SUBSYSTEM.NAME.vN in lower-case letters, digits and hyphens, as in api.request.v1';
    end if;
    if key is null or octet_length(key) not between 1 and 200 or key ~ '[\x01-\x1f\x7f]' then
        raise exception 'the idempotency key must be 1 to 200 bytes of printable text'
            using errcode = 'invalid_parameter_value', hint = 'hash a longer one';
    end if;
    if payload is null or jsonb_typeof(payload) <> 'object' then
        raise exception 'the payload of a job must be a JSON object' using errcode = 'invalid_parameter_value';
    end if;
    if greatest(octet_length(reply_to), octet_length(correlation_id), octet_length(subject)) > 255 then
        raise exception 'reply_to, correlation_id and subject can have at most 255 bytes each'
            using errcode = 'invalid_parameter_value';
    end if;
    if max_attempts is null or max_attempts not between 0 and 1000 or delay is null
        or delay not between interval '0' and interval '100 years'
        or deadline <= interval '0' or deadline > interval '100 years' then
        raise exception 'max_attempts must be 0 (the type''s own) to 1000, delay and deadline at most 100 years, deadline above 0'
            using errcode = 'invalid_parameter_value';
    end if;
    if expires_at not between '1970-01-01Z' and '9999-12-31Z' then
        raise exception 'expires_at must be between the years 1970 and 9999, or null for never' using errcode = 'invalid_parameter_value';
    end if;
    if backoff !~ '^(fixed( [0-9]{1,9}(ms|s|m|h|d))|(exponential|linear)( [0-9]{1,9}(ms|s|m|h|d)){2}|schedule( [0-9]{1,9}(ms|s|m|h|d)){1,50})$' then
        raise exception '''%'' is not a valid backoff', backoff using errcode = 'invalid_parameter_value',
            hint = 'examples: exponential 1s 10m, linear 30s 10m, fixed 5s, schedule 1s 30s 5m';
    end if;
    if run is not null then
        perform gaia.check_run(run);
        if debounce is not null then
            raise exception 'a debounced job cannot be part of a run, because a job of another run can replace it; remove one of the two'
                using errcode = 'invalid_parameter_value';
        end if;
    end if;
    if priority is distinct from 0 or num_nonnulls(group_name, group_failure, debounce, debounce_max) > 0 then
        perform gaia.check_order(priority, group_name, group_failure, debounce, debounce_max);
        if debounce is not null then
            debounce_max := coalesce(debounce_max, least(debounce * 10, '24 hours'));
        end if;
    end if;
    loop
        insert into gaia.job (
            subsystem, key, type, state, attempts_max, payload, payload_hash, reply_to, correlation_id, subject, producer,
            not_before, deadline, backoff, priority, group_name, group_skips, debounce, debounce_max, run, expires_at)
        values (
            the_subsystem, key, type, 'scheduled', max_attempts, payload::text, null, reply_to, correlation_id, subject,
            'sql', now() + delay, deadline, backoff, priority, group_name, group_failure is not distinct from 'skip', debounce,
            debounce_max, run, expires_at)
        on conflict on constraint job_pkey do nothing
        returning true, finished_at is not null into made, has_ended;
        exit when made;
        continue when gaia.free_keys(array[the_subsystem], array[key]) > 0;
        select j.* into existing from gaia.job j where j.subsystem = the_subsystem and j.key = key;
        -- The other job may have been deleted meanwhile.
        exit when found;
    end loop;
    if made then
        -- Only a new job is refused: a repeat is a duplicate in any mode. An unknown type gets its own error.
        if (priority <> 0 or group_name is not null) and not gaia.is_fair(the_subsystem) and gaia.takes(type) then
            raise exception 'a job with a % needs the mode fair; to switch: %', case when group_name is null then 'priority' else 'group' end,
                gaia.shell_command('gaia subsystem set %s --mode fair', the_subsystem) using errcode = 'invalid_parameter_value';
        end if;
        if delay > '0' and now() + delay >= expires_at then
            raise exception 'the job would expire during its delay; shorten the delay, or let it expire later'
                using errcode = 'invalid_parameter_value';
        end if;
        if group_name is not null then
            perform gaia.reserve_places(array[the_subsystem], array[key]);
        end if;
        -- The job of an erased person ends when it is stored.
        delay := case when has_ended then '0' else delay end;
        insert into gaia.scheduled_job (subsystem, key, due_at, reason)
        values (the_subsystem, key, now() + delay, case when has_ended then 'answer' else 'scheduled' end);
        return 'scheduled';
    end if;
    begin
        is_same := existing.type = type and case
            when existing.details_removed then gaia.repeats_removed(type, existing.erased, existing.payload_hash, payload::text)
            when existing.erased then gaia.repeats_erased(type, existing.payload, payload::text) else existing.payload::jsonb = payload end;
    exception when data_exception then
        -- The existing payload is valid JSON that jsonb cannot store, such as "\u0000". So it differs from this one.
        is_same := false;
    end;
    if is_same then
        if reply_to <> '' and (reply_to, coalesce(correlation_id, key))
            is distinct from (existing.reply_to, coalesce(existing.correlation_id, key)) or reply_to <> '' and existing.finished_at is not null
        then
            perform gaia.add_waiter(the_subsystem, key, reply_to, coalesce(correlation_id, key));
        end if;
        return 'duplicate';
    end if;
    raise exception 'the key ''%'' belongs to another job of the subsystem %', key, the_subsystem
        using errcode = 'unique_violation',
        hint = 'use another key for this job';
end $$;

-- Cancels a job in any state. Other services can call it too, in their own transactions.
--   select gaia.cancel('api', 'order-17', 'the customer left');
-- Returns 'cancelled' (the job has ended now), 'requested' (it runs, or it waits in a step and runs once more to undo its steps),
-- 'noted' (there is no such job yet; it is cancelled if it arrives within a week of the first request), or 'finished' (too late).
-- The fleet passes false for `is_decision` if the job only shares the fate of its run, its caller or an upstream job.
create or replace function gaia.cancel(the_subsystem text, the_key text, the_reason text default 'cancelled', is_decision boolean default true)
returns text
language plpgsql as $$
#variable_conflict use_variable
declare
    j gaia.job;
    answer text;
begin
    if the_subsystem is null or the_key is null then
        raise exception 'the subsystem or the key is null; give both' using errcode = 'null_value_not_allowed';
    end if;
    the_reason := left(coalesce(the_reason, 'cancelled'), 500);
    select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if j.finished_at is not null then
        return 'finished';
    end if;
    if j.waited_token = j.token and j.state <> 'running' and not j.is_undoing then
        j.is_undoing := gaia.begin_undo(j, the_reason);
    end if;
    answer := case when j.key is null then 'noted' when j.state = 'running' or j.is_undoing then 'requested' else 'cancelled' end;
    if is_decision or answer <> 'cancelled' then
        insert into gaia.cancellation as c (subsystem, key, reason, is_decision, ended_job)
        values (the_subsystem, the_key, the_reason, is_decision, answer = 'cancelled' or j.is_undoing is true)
        on conflict on constraint cancellation_pkey do update
        set is_decision = c.is_decision or excluded.is_decision, ended_job = excluded.ended_job
        where excluded.is_decision > c.is_decision or excluded.ended_job > c.ended_job;
    end if;
    if answer = 'cancelled' then
        update gaia.job
        set state = 'cancelled', token = token + 1, not_before = null, finished_at = now(),
            -- A retry needs the end of its delay.
            due_at = coalesce(case when claimed_at is null then gaia.delay_end(not_before) end, due_at),
            errors = gaia.with_error(errors, jsonb_build_object(
                'kind', 'cancelled', 'code', 'cancelled', 'message', the_reason, 'attempt', attempt, 'worker', '', 'at', gaia.time_text(now())))
        where subsystem = the_subsystem and key = the_key;
        perform gaia.publish_now(the_subsystem, the_key);
    end if;
    return answer;
end $$;

-- Applies an operator's decision to a step of a locked job that has begun and has no result. Without a step, it checks that no such
-- step is in the way of a decision about the whole job.
create or replace function gaia.resolve_step(j gaia.job, the_step text, decision text, the_output text) returns void
language plpgsql as $$
declare
    bytes_max constant integer := (gaia.step_limits()).output_bytes;
    started constant text[] := array(
        select name from gaia.step where key = j.key and subsystem = j.subsystem and state = 'started' order by number);
    job constant text := j.subsystem || '/' || j.key;
    flaw constant text := case
        when the_step is null then case when started <> '{}' and decision <> 'discarded' then format(
            'the step ''%s'' of %s has begun and has no result; decide about it: %s',
            started[1], job, gaia.shell_command('gaia job resolve %s --step %s --as %s', job, started[1], decision)) end
        when decision = 'discarded' then format(
            'the step ''%s'' cannot be discarded; to discard the whole job, name no step', left(the_step, 200))
        when the_step <> all (started) then format('%s has no indeterminate step ''%s''; %s', job, left(the_step, 200),
            case started when '{}' then 'decide about the whole job, without a step'
                else 'name ''' || array_to_string(started[:10], ''' or ''') || '''' end)
        when octet_length(the_output) > bytes_max then format(
            'the result of the step ''%s'' has %s bytes, and the limit is %s; give a reference instead',
            the_step, octet_length(the_output), bytes_max) end;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    elsif the_step is null then
        return;
    end if;
    update gaia.step set state = 'succeeded', output = coalesce(the_output, 'null'), finished_at = now()
    where key = j.key and subsystem = j.subsystem and name = the_step;
    perform gaia.count_steps(j.subsystem, j.key);
end $$;

-- Resolves an indeterminate job: its worker died, and the job must not be repeated blindly. The operator decides that it
-- succeeded (with this output) or that it failed. With `step`, the decision is about that step, and the job goes on when no other step is
-- indeterminate. To run the job or the step again, use gaia.retry. If the handler then cannot decode the step's output, resolve it again.
--   select gaia.resolve('shop', 'order-17', 'succeeded', '{"payment": 4711}', step => 'charge');
-- Returns 'resolved', the job's state, or 'unknown'. A decision that does not fit the steps is an error: invalid_parameter_value (22023).
create or replace function gaia.resolve(
    the_subsystem text, the_key text, decision text, the_output text default null, the_reason text default '', step text default null
) returns text
language plpgsql as $$
declare
    goes_on constant boolean := step is not null;
    j gaia.job;
    note jsonb;
begin
    if decision is null or decision not in ('succeeded', 'discarded') then
        raise exception 'the decision must be succeeded or discarded, not %; to run the job again, retry it', coalesce(decision, 'null')
            using errcode = 'invalid_parameter_value';
    elsif the_output is not null and decision <> 'succeeded' then
        raise exception 'an output needs the decision succeeded; leave it out' using errcode = 'invalid_parameter_value';
    end if;
    -- Fails if it is not JSON, because it becomes part of the job's result.
    perform the_output::json;
    select * into j from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if j.state = 'discarded' and j.errors -> -1 ->> 'code' = 'step.undecodable' and step is not null and the_output is not null then
        -- The step is in doubt once more, only to get its output.
        update gaia.step s set state = 'started', output = null, finished_at = null
        where key = the_key and subsystem = the_subsystem and name = step and kind = 'step' and state = 'succeeded';
        perform gaia.resolve_step(j, step, decision, the_output);
        if gaia.retry(the_subsystem, the_key) <> 'retried' then
            raise exception '%/% cannot run again; see: %', the_subsystem, the_key,
                gaia.shell_command('gaia job explain %s', the_subsystem || '/' || the_key) using errcode = 'invalid_parameter_value';
        end if;
        return 'resolved';
    elsif j.state is distinct from 'indeterminate' then
        return coalesce(j.state, 'unknown');
    end if;
    perform gaia.resolve_step(j, step, decision, the_output);
    note := jsonb_build_object('kind', 'resolved', 'code', 'resolved', 'message', left(
        coalesce('the step ''' || step || ''' was ', '') || 'resolved by an operator: ' || decision
            || coalesce(', ' || nullif(the_reason, ''), ''), 500),
        'attempt', j.attempt, 'worker', '', 'at', gaia.time_text(now()));
    if step is not null and j.steps_started > 1 then
        -- The last error is the job's result, so it names the next step.
        update gaia.job set errors = gaia.with_error(gaia.with_error(errors, note), gaia.error_of(subsystem, key, 'step', attempt, null))
        where subsystem = the_subsystem and key = the_key;
        return 'resolved';
    end if;
    update gaia.job
    set state = case when goes_on then 'queued' else decision end,
        token = token + 1,
        crashes = 0,
        attempt = case when goes_on then 0 else attempt end,
        output = case when decision = 'succeeded' and step is null then coalesce(the_output, 'null') end,
        finished_at = case when not goes_on then now() end,
        -- As for a retried job, its age and its deadline start again.
        retried_at = case when goes_on then now() else retried_at end,
        due_at = case when not goes_on then due_at end,
        aged_from = null,
        deadline_at = case when not goes_on then deadline_at end,
        errors = gaia.with_error(errors, note)
    where subsystem = the_subsystem and key = the_key;
    -- The operator has said what became of one step, and not that the job must go on.
    perform gaia.cancel(the_subsystem, the_key, reason, false) from gaia.cancellation where subsystem = the_subsystem and key = the_key;
    perform gaia.publish_now(the_subsystem, the_key), gaia.rejoin_groups(array[the_subsystem], array[the_key]);
    return 'resolved';
end $$;

-- The steps that a job waits in, the one that runs out first at the top. None if the job is due or held.
create or replace function gaia.awaited_steps(the_subsystem text, the_key text) returns setof gaia.step
language plpgsql stable as $$
declare
    the_token constant bigint := (
        select token from gaia.job
        where subsystem = the_subsystem and key = the_key and steps > 0 and state = 'scheduled' and not_before > now());
begin
    if the_token is not null and not exists (
        select from gaia.scheduled_job where subsystem = the_subsystem and key = the_key and reason || '' = 'held') then
        return query select * from gaia.step
        where key = the_key and subsystem = the_subsystem and awaited_by = the_token and state = 'waiting'
        order by until, number;
    end if;
end $$;

-- 'sleeping', 'awaiting-signal' or 'awaiting-call' for a job that waits in a step, and null for any other. Of several waits, it names
-- one that needs somebody else.
create or replace function gaia.step_wait_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (
        select case when bool_or(kind = 'signal') then 'awaiting-signal' when bool_or(kind = 'call') then 'awaiting-call'
            when count(*) > 0 then 'sleeping' end
        from gaia.awaited_steps(the_subsystem, the_key));
end $$;

-- The not_before of a job, for people. Null if it only stands for "until something happens": no step can wait longer than ten years.
create or replace function gaia.known_time(not_before timestamptz, steps integer) returns timestamptz
language plpgsql stable as $$
begin
    return case when not_before < gaia.never() and (steps = 0 or not_before < now() + interval '11 years') then not_before end;
end $$;

-- The rows of gaia.scheduled_job. Above 10,000 it is PostgreSQL's estimate, because millions of jobs can sleep.
create or replace function gaia.scheduled_count() returns bigint
language sql stable as $$
    select case when count(*) < 10000 then count(*)
        else greatest(count(*), (select reltuples::bigint from pg_class where oid = 'gaia.scheduled_job'::regclass)) end
    from (select from gaia.scheduled_job limit 10000) s
$$;

-- Ends the wait of a delayed job or a retry, or the sleeps of a job. Returns false if the job does not wait for a time. A job that waits
-- only for signals or calls is an error, because it would wait again at once: invalid_parameter_value (22023).
create or replace function gaia.run_now(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
declare
    awaited gaia.step;
begin
    perform from gaia.job
    where subsystem = the_subsystem and key = the_key and state in ('scheduled', 'retrying') and not_before > now()
      and not_before < gaia.never()
    for no key update;
    if not found or not exists (
        select from gaia.scheduled_job where subsystem = the_subsystem and key = the_key and reason in ('scheduled', 'retry')) then
        return false;
    end if;
    select * into awaited from gaia.awaited_steps(the_subsystem, the_key) order by kind = 'sleep' desc, number limit 1;
    if not found and (select waited_token = token from gaia.job where subsystem = the_subsystem and key = the_key and is_undoing) then
        -- It waits until its children have stopped.
        return false;
    elsif not found then
        update gaia.job set not_before = now(), due_at = case when due_at > now() then now() else due_at end
        where subsystem = the_subsystem and key = the_key;
        update gaia.scheduled_job set due_at = now() where subsystem = the_subsystem and key = the_key;
    elsif awaited.kind = 'sleep' then
        update gaia.step set until = now()
        where key = the_key and subsystem = the_subsystem and awaited_by = awaited.awaited_by and kind = 'sleep' and state = 'waiting';
        perform gaia.wake_job(the_subsystem, the_key);
    else
        raise exception '%/% cannot run now: its step ''%'' waits for %', the_subsystem, the_key, awaited.name, case awaited.kind
            when 'signal' then 'a signal; add --payload if the handler reads one, and send it with: '
                || gaia.shell_command('gaia job signal %s %s', the_subsystem || '/' || the_key, awaited.signal)
            else 'another job; see: ' || gaia.shell_command('gaia job explain %s', awaited.child_subsystem || '/' || awaited.child_key) end
            using errcode = 'invalid_parameter_value';
    end if;
    return true;
end $$;
revoke execute on function gaia.resolve_step, gaia.run_now from public;

-- Lets the group of a discarded job go on without it. The job keeps its state, and never blocks its group again. Returns false if it
-- blocks no group.
create or replace function gaia.skip_blocked(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    update gaia.job j set group_skips = true
    where subsystem = the_subsystem and key = the_key and gaia.blocks_group(j)
      and exists (select from gaia.backlog b where b.key = the_key and b.subsystem = the_subsystem);
    if not found then
        return false;
    end if;
    perform gaia.settle(the_subsystem, array[the_key], array[null::timestamptz], true);
    return true;
end $$;

-- Whether a live worker runs jobs of this type. A worker that reports no types of a subsystem that it serves takes all of them.
create or replace function gaia.is_served(the_type text) returns boolean
language sql stable as $$
    select exists (
        select from gaia.worker w, split_part(the_type, '.', 1) as subsystem
        where w.state = 'live' and w.lease_until > now() and w.mode <> 'intake' and subsystem = any (w.subsystems)
          and (w.types ? the_type or not exists (select from jsonb_object_keys(w.types) t where starts_with(t, subsystem || '.'))))
$$;
