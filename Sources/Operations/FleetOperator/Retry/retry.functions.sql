-- Retry: runs discarded, cancelled or indeterminate jobs again. It works on one job, on a run, or on all jobs that match a filter.
--
-- judging.functions.sql decides which jobs run again, and run-retry.functions.sql has the retry of a run.

-- Locks these jobs together with the cancelled jobs that depend on them, which a retry can run again too. Call it before you lock any
-- of them: a dependent can come earlier in the order of locks, and two retries would then wait for each other.
create or replace function gaia.lock_for_retry(subsystems text[], keys text[]) returns void
language plpgsql set enable_seqscan = off set jit = off as $$
begin
    perform from (
        with recursive reached (subsystem, key) as (
            select * from unnest(subsystems, keys)
            union
            select dependent.subsystem, dependent.key
            from reached, gaia.dependencies_on(reached.subsystem || '/' || reached.key) dependency,
                gaia.job_by_key(dependency.subsystem, dependency.key) dependent
            where not dependency.is_call and dependent.state = 'cancelled'
        )
        select * from reached order by subsystem, key
    ) ordered, lateral (select from gaia.job where subsystem = ordered.subsystem and key = ordered.key for no key update) locked;
end $$;

-- Locks a job for an operator's retry or decision, and returns it. All its members are null if there is no such job.
create or replace function gaia.job_to_decide(the_subsystem text, the_key text) returns gaia.job
language plpgsql as $$
declare
    locked gaia.job;
begin
    perform gaia.lock_for_retry(array[the_subsystem], array[the_key]);
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    return locked;
end $$;

-- Returns the steps of one job that an operator has asked to repeat. The other arguments are those of gaia.run_again: `repeat` names either
-- steps of the first job, or whole jobs.
create or replace function gaia.steps_to_repeat(job gaia.job, subsystems text[], keys text[], is_named boolean, repeat text[])
returns text[]
language sql stable as $$
    select case
        when not is_named and job.subsystem || '/' || job.key = any (repeat) then gaia.step_names(job)
        when (job.subsystem, job.key) = (subsystems[1], keys[1]) then repeat else '{}' end
$$;

-- Locks the jobs that a retry runs again, and lists them in the order in which they are to be published. `payload` is null unless it
-- differs from the job's. The arguments are those of gaia.run_again.
create or replace function gaia.choose_for_retry(subsystems text[], keys text[], is_named boolean, repeat text[], payloads text[])
returns table (subsystem text, key text, payload text)
language plpgsql rows 10 as $$
#variable_conflict use_column
declare
    -- Maps each given job, as SUBSYSTEM/KEY, to its index in the argument arrays.
    numbers constant pg_catalog.jsonb := (
        select jsonb_object_agg(subsystem || '/' || key, number)
        from unnest(subsystems, keys) with ordinality given (subsystem, key, number));
    locked pg_catalog.record;
begin
    for locked in
        select job.subsystem, job.key, job.state,
            case when not gaia.is_same_json(payloads[number], job.payload) then payloads[number] end as payload
        from (
            -- Sort by subsystem and key, because we lock the jobs in this order.
            select subsystem, key, (numbers ->> (subsystem || '/' || key))::integer as number
            from gaia.judge_retry(subsystems, keys, is_named, repeat, null) where reason is null order by subsystem, key
        ) judged, lateral (
            -- Another transaction can have retried a job that was not locked yet, so check its state again.
            select * from gaia.job
            where subsystem = judged.subsystem and key = judged.key and (state = 'cancelled' or judged.number is not null and (
                state in ('discarded', 'indeterminate') or state = 'succeeded' and not is_named and subsystem || '/' || key = any (repeat)))
            for no key update) job
        order by number, job.created_at, job.subsystem, job.key
    loop
        -- This needs a statement of its own, because the one that has locked the job can have read its steps before that.
        if locked.state = 'indeterminate' and not is_named then
            continue when not (select gaia.has_skipped_step(job) from gaia.job_by_key(locked.subsystem, locked.key) job);
        end if;
        subsystem := locked.subsystem;
        key := locked.key;
        payload := locked.payload;
        return next;
    end loop;
end $$;

-- Retries these locked jobs, and the jobs that were cancelled because of them, where gaia.judge_retry allows it. Returns how many
-- run again. Each keeps its key, its errors and its steps. We reset its attempts, its age and its deadline, and remove its expiry.
-- `payloads` has a new payload or null for each job. This can take the lock of a backlog, so commit at once.
create or replace function gaia.run_again(
    subsystems text[], keys text[], is_named boolean, repeat text[], note text, payloads text[] default null) returns integer
language plpgsql as $$
declare
    repeated_jobs constant pg_catalog.text[] := case when is_named then '{}' else repeat end;
    chosen pg_catalog.record;
    retried pg_catalog.record;
    late pg_catalog.record;
begin
    perform gaia.withdraw_old_plans(subsystems, keys, is_named, repeat, payloads) where payloads is not null;
    perform gaia.hold_schedules(array(
        select run from unnest(subsystems, keys) given (subsystem, key), gaia.job_family_of(given.subsystem, given.key)
        where not is_named));
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(payload) as payloads into chosen
    from gaia.choose_for_retry(subsystems, keys, is_named, repeat, payloads);
    if chosen.keys is null then
        return 0;
    end if;
    for retried in
        select job, job.subsystem, job.key, job.state, steps.may_have_steps, steps.ends_as, given.payload is not null as is_corrected
        from unnest(chosen.subsystems, chosen.keys, chosen.payloads) given (subsystem, key, payload)
        cross join gaia.job_by_key(given.subsystem, given.key) job
        left join lateral (select * from gaia.step_summary(job.subsystem, job.key) where not job.is_plain offset 0) steps on true
    loop
        if retried.may_have_steps then
            perform gaia.restart_steps(
                retried.job, gaia.steps_to_repeat(retried.job, subsystems, keys, is_named, repeat), retried.is_corrected);
        end if;
        delete from gaia.discarded_job where subsystem = retried.subsystem and key = retried.key;
        if retried.ends_as is null and (is_named or retried.state <> 'indeterminate') then
            delete from gaia.cancellation where subsystem = retried.subsystem and key = retried.key;
        end if;
    end loop;
    perform gaia.restart_jobs(chosen.subsystems, chosen.keys, gaia.new_error('retried', 'retried', note), chosen.payloads, repeated_jobs);
    perform gaia.wait_again(chosen.subsystems, chosen.keys), gaia.rejoin_groups(chosen.subsystems, chosen.keys);

    -- The leader may have cancelled more dependents of these jobs since we chose what to retry. Retry those too.
    select array_agg(subsystem) as subsystems, array_agg(key) as keys into late
    from (
        select distinct dependency.subsystem, dependency.key
        from unnest(chosen.subsystems, chosen.keys) given (subsystem, key),
            gaia.dependencies_on(given.subsystem || '/' || given.key) dependency,
            gaia.job_by_key(dependency.subsystem, dependency.key) dependent
        where not dependency.is_call and not dependency.always and dependent.state = 'cancelled') followers;
    return cardinality(chosen.keys)
        + case when late.keys is null then 0 else gaia.run_again(late.subsystems, late.keys, false, '{}', note) end;
end $$;

-- Makes locked jobs wait again for their upstream jobs. It reopens each dependency that is not met, or whose upstream job may run again.
-- It reopens every on_failure dependency, because the failure may be gone.
create or replace function gaia.wait_again(subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    dependent pg_catalog.record;
begin
    for dependent in
        select * from unnest(subsystems, keys) given (subsystem, key)
        where exists (select from gaia.dependencies_of(given.subsystem, given.key))
          and (select finished_at is null and ends_as is null
            from gaia.job_by_key(given.subsystem, given.key), gaia.step_summary(given.subsystem, given.key))
    loop
        update gaia.dependency set state = 'waiting', progress = 'busy', since = now(), is_detached = false
        where subsystem = dependent.subsystem and key = dependent.key and not is_call
          and (state <> 'met' or always and progress <> 'done'
            or (select on_failure or finished_at is null from gaia.job where subsystem = upstream_subsystem and key = upstream_key));
        continue when not found;
        -- An upstream job that has already ended will not wake its dependents again, so do that here.
        perform gaia.wake_dependencies(dependent.subsystem, dependent.key, array_agg(upstream_subsystem), array_agg(upstream_key))
        from gaia.dependency
        where subsystem = dependent.subsystem and key = dependent.key and state = 'waiting'
          and (select finished_at is not null from gaia.job where subsystem = upstream_subsystem and key = upstream_key);
        perform gaia.hold_back(dependent.subsystem, dependent.key);
    end loop;
end $$;

-- Checks the arguments of a retry. Raises an error if the new payload is not a JSON object, or a step in `repeat` cannot be repeated.
create or replace function gaia.check_retry(job gaia.job, the_payload text, repeat text[]) returns void
language plpgsql stable as $$
declare
    flaw text;
begin
    if json_typeof(the_payload::json) <> 'object' then
        raise exception 'the payload of a job must be a JSON object' using errcode = 'invalid_parameter_value';
    end if;
    flaw := case when repeat <> '{}' then gaia.flaw_in_repeat(job, repeat) end;
    if flaw is not null and job.state in ('discarded', 'cancelled', 'indeterminate') then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Runs a discarded, cancelled or indeterminate job again. Steps that have succeeded are kept, also with a new payload, unless `repeat`
-- names them.
--   select gaia.retry('shop', 'order-17', '{"postcode": "SW1A 1AA"}', repeat => '{label}');
-- Returns 'retried', 'unknown' (no such job), or why it was refused, such as 'erased'. A step that cannot be repeated is an error:
-- invalid_parameter_value (22023).
create or replace function gaia.retry(the_subsystem text, the_key text, the_payload text default null, repeat text[] default '{}')
returns text
language plpgsql as $$
declare
    locked constant gaia.job := gaia.job_to_decide(the_subsystem, the_key);
    the_run constant text := (select run from gaia.job_family_of(the_subsystem, the_key) where not locked.is_plain);
begin
    if locked.key is null then
        return 'unknown';
    end if;
    repeat := coalesce(repeat, '{}');
    perform gaia.check_retry(locked, the_payload, repeat);
    perform gaia.hold_schedules(array[the_run]);
    if locked.state in ('discarded', 'cancelled', 'indeterminate') and gaia.overlapping_job(the_run) is not null then
        return 'overlap';
    end if;
    if gaia.run_again(array[the_subsystem], array[the_key], true, repeat, concat_ws(
        ', ', 'run again by an operator', case when not gaia.is_same_json(the_payload, locked.payload) then 'with another payload' end,
        'repeating ''' || nullif(array_to_string(repeat[:10], ''', '''), '') || ''''), array[the_payload]) > 0 then
        return 'retried';
    end if;
    return (
        select reason from gaia.judge_retry(array[the_subsystem], array[the_key], true, repeat, null)
        where subsystem = the_subsystem and key = the_key);
end $$;
