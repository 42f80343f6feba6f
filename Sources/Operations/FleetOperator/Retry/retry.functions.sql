-- Retry: runs discarded, cancelled or indeterminate jobs again. It works on one job, on a run, or on all jobs that match a filter.
--
-- gaia.judge_retry decides which jobs run again, for the retry itself, its preview (plans.functions.sql) and our advice to operators.
-- It follows rules 1, 2 and 5 of docs/guarantees.md: we keep what has succeeded, respect decisions, and treat a run as one unit.

-- Whether the handler caught the failure of this step, ran other steps such as a refund, and then failed with the same error.
create or replace function gaia.is_thrown_again(job gaia.job, step gaia.step) returns boolean
language sql stable as $$
    select (job.state = 'discarded' and step.state in ('failed', 'timed-out') and (gaia.last_error(job.errors)).step = step.name
        and gaia.is_followed(step)) is true
$$;

-- Whether a job that must not be repeated was cancelled while its handler ran.
create or replace function gaia.may_have_run(job gaia.job) returns boolean
language sql immutable as $$
    select job.state = 'cancelled' and not job.repeatable and coalesce((gaia.last_error(job.errors)).worker, '') <> ''
$$;

-- Returns the run whose cancellation does not keep a child from running again, or else `lifted_run`. A child that is called again leaves
-- its cancelled run, and joins that of its caller.
create or replace function gaia.run_to_leave(child gaia.job, lifted_run text) returns text
language sql immutable as $$ select case when child.is_child and not child.has_own_run then child.run else lifted_run end $$;

-- Returns why a job cannot be retried, or null. We check only the job and its children. `other` names the step, job or run in the way.
-- - is_named: the operator asked for this specific job. That overrides earlier decisions, such as a cancellation.
-- - repeat: the steps that the operator wants to run again.
-- - lifted_run: the run that is being retried, if any. We ignore that it is cancelled.
create or replace function gaia.own_objection(
    stored gaia.job, is_named boolean, repeat text[], lifted_run text, out reason text, out other text)
language plpgsql stable as $$
declare
    step gaia.step;
    child gaia.job;
begin
    reason := case
        when stored.finished_at is null or stored.state = 'succeeded' then stored.state
        when stored.erased and (stored.payload = '{}' or gaia.why_ended(stored.state, stored.errors) = 'erased') then 'erased'
        when gaia.why_ended(stored.state, stored.errors) = 'withdrawn' then 'withdrawn'
        when stored.details_removed then 'details-removed'
        when stored.outlived and not gaia.is_run_kept(stored.run) then 'outlived'
        when stored.run is distinct from lifted_run and stored.ends_as is null
            and gaia.run_cancel_reason(stored.run, stored.is_cleanup) is not null then 'run-cancelled'
        when is_named then null
        when stored.state = 'indeterminate' and not gaia.has_skipped_step(stored) then stored.state
        when gaia.is_given_up(stored) then case stored.state when 'cancelled' then 'decided' else 'dropped' end
        when gaia.may_have_run(stored) then 'may-have-run' end;
    other := case when reason = 'run-cancelled' then stored.run end;
    if reason is not null or stored.steps = 0 then
        return;
    end if;
    select case past.state when 'started' then 'step-indeterminate' else 'handled' end, past.name into reason, other
    from gaia.steps_of(stored.subsystem, stored.key) past
    where (past.state = 'started' or gaia.is_thrown_again(stored, past)) and past.name <> all (repeat)
    order by past.number limit 1;
    if found then
        return;
    end if;
    -- The job would read the same signal, and fail again. Only a deploy can change that, and a deploy starts new workers.
    select 'undecodable-signal', name into reason, other from gaia.undecodable_signal(stored)
    where not is_named and not exists (
        select from gaia.worker where stored.subsystem = any (subsystems) and mode <> 'intake' and started_at > stored.finished_at);
    if found then
        return;
    end if;
    for step in
        select * from gaia.steps_to_reopen(stored, repeat) where kind = 'call' and state <> 'succeeded'
        union all
        select * from gaia.steps_of(stored.subsystem, stored.key) where kind = 'call' and state = 'again' and stored.ends_as is null
        order by number
    loop
        select * into child from gaia.job
        where subsystem = step.child_subsystem and key = step.child_key and state in ('discarded', 'cancelled');
        continue when not found;
        if (gaia.own_objection(child, false, '{}', gaia.run_to_leave(child, lifted_run))).reason <> 'withdrawn' then
            select 'child', child.subsystem || '/' || child.key into reason, other;
            return;
        end if;
    end loop;
end $$;

-- Finds failed jobs whose on_failure job, such as a refund, has begun. A retry of a run or a filter skips such jobs. `other` is the
-- on_failure job. We check all of `jobs`, and can also return other jobs of their workflows. We ignore the on_failure jobs that
-- are listed in `repeat`. All jobs are written as SUBSYSTEM/KEY.
create or replace function gaia.compensated(jobs text[], repeat text[]) returns table (job text, other text)
language sql stable as $$
    with recursive later (job, is_on_failure) as (
        select unnest(jobs), false
        union
        select dependency.subsystem || '/' || dependency.key, dependency.on_failure from later, gaia.dependencies_on(later.job) dependency
    ), earlier (subsystem, key, other, is_first) as (
        -- From each on_failure job that has begun, walk back through the upstream jobs that have not succeeded.
        select begun.subsystem, begun.key, later.job, true from later, gaia.job_named(later.job) begun
        where later.is_on_failure and later.job <> all (repeat) and gaia.has_begun(begun)
          -- If its first claim has ended the job, no handler has run. The number of attempts cannot tell us that, because a handler
          -- that snoozes or loses its worker spends none.
          and (begun.started_at is distinct from begun.finished_at or begun.steps > 0)
        union
        select upstream.subsystem, upstream.key, earlier.other, false
        from earlier, gaia.dependencies_of(earlier.subsystem, earlier.key) dependency,
            gaia.job_by_key(dependency.upstream_subsystem, dependency.upstream_key) upstream
        where (dependency.on_failure or not earlier.is_first) and upstream.state <> 'succeeded'
    )
    select subsystem || '/' || key, min(other) from earlier where not is_first group by 1
$$;

-- Lists a job's cancelled or dropped upstream jobs, as SUBSYSTEM/KEY. If we retried the job without them, it would be cancelled again.
create or replace function gaia.lost_upstreams(the_subsystem text, the_key text) returns setof text
language sql stable as $$
    select upstream.subsystem || '/' || upstream.key
    from gaia.dependencies_of(the_subsystem, the_key) dependency,
        gaia.job_by_key(dependency.upstream_subsystem, dependency.upstream_key) upstream
    where not dependency.always and not dependency.is_call and dependency.state <> 'met'
      and (upstream.state = 'cancelled' or gaia.is_given_up(upstream)) and (dependency.plan_token <= upstream.waited_token) is not true
$$;

-- Returns why a job that was selected for a retry cannot run again, or null. We add two reasons to those of gaia.own_objection:
-- - 'not-needed': the job runs only after a failure, and was skipped because nothing failed.
-- - 'caught': the job is a child whose result no caller needs any more. We allow the retry if the operator named this job.
create or replace function gaia.first_objection(
    job gaia.job, is_named boolean, repeat text[], lifted_run text, out reason text, out other text)
language plpgsql stable as $$
begin
    select * into reason, other from gaia.own_objection(job, is_named, repeat, lifted_run);
    if reason is null and gaia.is_not_needed(job.state, job.errors) then
        reason := 'not-needed';
    elsif reason is null and job.is_child and not is_named and not gaia.is_wanted(job, true) then
        select 'caught', job.parent_subsystem || '/' || job.parent_key into reason, other;
    end if;
end $$;

-- Decides which jobs a retry runs again, among the given jobs and those that were cancelled only because of them. A null `reason` means
-- yes. With `is_named`, the operator asked for one specific job, and `repeat` lists its steps to redo. Otherwise `repeat` lists jobs to
-- redo, as SUBSYSTEM/KEY. `lifted_run` is the run that is being retried, if any: we ignore that it is cancelled.
create or replace function gaia.judge_retry(subsystems text[], keys text[], is_named boolean, repeat text[], lifted_run text)
returns table (subsystem text, key text, reason text, other text)
language plpgsql stable set enable_seqscan = off set enable_hashjoin = on set jit = off as $$
#variable_conflict use_column
begin
    return query
    with recursive reached (subsystem, key, reason, other) as (
        select given.subsystem, given.key,
            case when is_named or given.subsystem || '/' || given.key <> all (repeat) then objection.reason end, objection.other
        from unnest(subsystems, keys) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) stored,
            gaia.first_objection(stored, is_named, repeat, lifted_run) objection
        union
        select dependent.subsystem, dependent.key, objection.reason, objection.other
        from reached, gaia.dependencies_on(reached.subsystem || '/' || reached.key) dependency,
            gaia.job_by_key(dependency.subsystem, dependency.key) dependent,
            gaia.own_objection(dependent, false, '{}', lifted_run) objection
        where reached.reason is null and not dependency.is_call and dependent.state = 'cancelled'
    ), judged as materialized (
        select distinct on (job) named.subsystem, named.key, job,
            coalesce(named.reason, case
                when compensated.other is not null then 'compensated' when tick.other is not null then 'overlap' end) as reason,
            case when named.reason is null then coalesce(compensated.other, tick.other) else named.other end as other
        from (select *, subsystem || '/' || key as job from reached) named
        left join gaia.compensated(array(select subsystem || '/' || key from reached where reason is null and not is_named), repeat)
            using (job)
        -- For a named job, gaia.retry checks the overlap. A step also names the child that it calls again, and that is no new tick.
        left join gaia.overlapping_jobs(array(select subsystem || '/' || key from reached where reason is null and not is_named)) tick
            using (job)
        order by job, named.reason nulls first
    ), needs as materialized (
        select judged.job, upstream from judged, gaia.lost_upstreams(judged.subsystem, judged.key) upstream where judged.reason is null
    ), stuck (job, upstream) as (
        -- If a job needs an upstream job that does not run again, it cannot run either. Neither can the jobs that need it.
        select * from needs where upstream not in (select job from judged where reason is null)
        union
        select needs.* from stuck join needs on needs.upstream = stuck.job
    )
    select subsystem, key, coalesce(reason, case when upstream is not null then 'upstream' end), coalesce(upstream, other)
    from judged left join (select job, min(upstream) as upstream from stuck group by job) obstacle using (job);
end $$;

-- Returns why this one job cannot be retried, or null, by the rules of gaia.judge_retry. To check many jobs faster, call
-- gaia.compensated once for all of them, and pass the jobs that it returns as `compensated`.
create or replace function gaia.retry_objection(
    stored gaia.job, is_named boolean, compensated text[] default null, out reason text, out other text)
language plpgsql stable as $$
declare
    job_name constant text := stored.subsystem || '/' || stored.key;
begin
    select * into reason, other from gaia.first_objection(stored, is_named, '{}', null);
    if reason is null then
        select 'upstream', min(lost) into reason, other from gaia.lost_upstreams(stored.subsystem, stored.key) lost having count(*) > 0;
    end if;
    if reason is null and job_name = any (compensated) then
        reason := 'compensated';
    elsif reason is null and not is_named and compensated is null then
        select 'compensated', failed.other into reason, other from gaia.compensated(array[job_name], '{}') failed where job = job_name;
    end if;
    if reason is null then
        select 'overlap', running into reason, other from gaia.overlapping_job(stored.run) running where running is not null;
    end if;
end $$;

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

-- Retries these locked jobs, and the jobs that were cancelled because of them, where gaia.judge_retry allows it. Returns how many
-- run again. Each keeps its key, its errors and its steps. We reset its attempts, its age and its deadline, and remove its expiry.
-- `payloads` has a new payload or null for each job. This can take the lock of a backlog, so commit at once.
create or replace function gaia.run_again(
    subsystems text[], keys text[], is_named boolean, repeat text[], note text, payloads text[] default null) returns integer
language plpgsql as $$
declare
    repeated_jobs constant pg_catalog.text[] := case when is_named then '{}' else repeat end;
    -- Maps each given job, as SUBSYSTEM/KEY, to its index in the argument arrays.
    numbers constant pg_catalog.jsonb := (
        select jsonb_object_agg(subsystem || '/' || key, number)
        from unnest(subsystems, keys) with ordinality given (subsystem, key, number));
    chosen pg_catalog.record;
    corrected pg_catalog.text[];
    late pg_catalog.record;
    locked gaia.job;
begin
    perform gaia.withdraw_old_plans(subsystems, keys, is_named, repeat, payloads) where payloads is not null;
    perform gaia.hold_schedules(array(
        select run from unnest(subsystems, keys) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) where not is_named));
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(payload) as payloads into chosen
    from (
        select job.subsystem, job.key, case when not gaia.is_same_json(payloads[number], job.payload) then payloads[number] end as payload
        from (
            -- Sort by subsystem and key, because we lock the jobs in this order.
            select subsystem, key, (numbers ->> (subsystem || '/' || key))::integer as number
            from gaia.judge_retry(subsystems, keys, is_named, repeat, null) where reason is null order by subsystem, key
        ) judged, lateral (
            -- Another transaction can have retried a job that was not locked yet, so check its state again.
            select * from gaia.job
            where subsystem = judged.subsystem and key = judged.key and (state = 'cancelled' or judged.number is not null and (
                state = 'discarded' or state = 'indeterminate' and (is_named or gaia.has_skipped_step(job))
                or state = 'succeeded' and subsystem || '/' || key = any (repeated_jobs)))
            for no key update) job
        order by number, job.created_at, job.subsystem, job.key
    ) ordered;
    if chosen.keys is null then
        return 0;
    end if;
    corrected := array(
        select subsystem || '/' || key from unnest(chosen.subsystems, chosen.keys, chosen.payloads) given (subsystem, key, payload)
        where payload is not null);

    for locked in
        select job.* from unnest(chosen.subsystems, chosen.keys) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
    loop
        if locked.steps > 0 then
            perform gaia.reopen_steps(
                locked, gaia.steps_to_repeat(locked, subsystems, keys, is_named, repeat),
                locked.subsystem || '/' || locked.key = any (corrected));
        end if;
        delete from gaia.discarded_job where subsystem = locked.subsystem and key = locked.key;
        if locked.ends_as is null and (is_named or locked.state <> 'indeterminate') then
            delete from gaia.cancellation where subsystem = locked.subsystem and key = locked.key;
        end if;
        -- A failover or a restore may have lost records of this job's steps, so the job stopped at a step that may have run. By retrying,
        -- the operator says that the step did not run. Then no later step ran either, and we can trust the records again.
        -- A job that winds down may have stopped for another reason, and then the operator has not looked for lost steps yet.
        if locked.steps_doubted and locked.state = 'indeterminate' and not gaia.has_skipped_step(locked)
            and (locked.ends_as is null or locked.steps_started > 0 or (gaia.last_error(locked.errors)).code = 'undo.lost') then
            update gaia.job set steps_doubted = false, undos_doubted = false where subsystem = locked.subsystem and key = locked.key;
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
          and (select finished_at is null and ends_as is null from gaia.job where subsystem = given.subsystem and key = given.key)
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
    select min(case
        when step.name is null or step.state in ('waiting', 'again') then format(
            '%s/%s has no result of a step ''%s'', so there is nothing to repeat: a step without a result runs anyway; see: %s',
            job.subsystem, job.key, left(given.name, 200), gaia.shell_command('gaia job steps %s', job.subsystem || '/' || job.key))
        when step.state not in ('failed', 'withdrawn') and not gaia.is_undone(step)
            and not starts_with(step.child_key, 'call/') then format(
            'the step ''%s'' calls %s/%s by its key, and that job has succeeded; to do its work again, send a job with another key',
            step.name, step.child_subsystem, step.child_key) end)
    into flaw
    from unnest(repeat) given (name) left join gaia.steps_of(job.subsystem, job.key) step on step.name = given.name;
    if flaw is null and job.ends_as is not null and exists (select from unnest(repeat) name where not starts_with(name, 'undo:')) then
        flaw := format('the job is ending, so only its undos can run; decide about its other steps with gaia job resolve; see: %s',
            gaia.shell_command('gaia job explain %s', job.subsystem || '/' || job.key));
    end if;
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
begin
    if locked.key is null then
        return 'unknown';
    end if;
    repeat := coalesce(repeat, '{}');
    perform gaia.check_retry(locked, the_payload, repeat);
    perform gaia.hold_schedules(array[locked.run]);
    if locked.state in ('discarded', 'cancelled', 'indeterminate') and gaia.overlapping_job(locked.run) is not null then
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

-- Lists a run's jobs that ended without success or are in `repeat`, oldest first. Raises an error if one in `repeat` cannot be repeated.
create or replace function gaia.stopped_in_run(the_run text, repeat text[], out subsystems text[], out keys text[])
language plpgsql stable as $$
declare
    wrong text;
begin
    perform gaia.check_run(the_run);
    select name into wrong from unnest(repeat) name
    where not exists (
        select from gaia.job_named(name)
        where run = the_run and group_name is null and not (is_child or erased or details_removed)
          and state in ('succeeded', 'discarded', 'cancelled'));
    if found then
        raise exception 'cannot repeat ''%''; name a job of this run as SUBSYSTEM/KEY. It must have ended, still have its payload, '
            'have no group, and not be a called child', left(wrong, 250) using errcode = 'invalid_parameter_value';
    end if;
    select array_agg(subsystem order by created_at, subsystem, key), array_agg(key order by created_at, subsystem, key)
    into subsystems, keys
    from gaia.job where run = the_run and (state in ('discarded', 'cancelled', 'indeterminate') or subsystem || '/' || key = any (repeat));
end $$;

-- Returns a job that must end before we can retry its run, as SUBSYSTEM/KEY, or null. There are two kinds:
-- - The job was asked to stop, and would end as cancelled after the retry.
-- - The job is part of a clean-up that has begun, and a clean-up must not run beside the other jobs.
create or replace function gaia.busy_job(the_run text) returns text
language sql stable as $$
    select min(subsystem || '/' || key) from gaia.job
    where run = the_run and finished_at is null and (waits_for is distinct from 'jobs' or is_cleanup and exists (
        -- A waiting clean-up job also delays the retry if the job that enqueued it has succeeded, because it is about to start.
        select from gaia.dependencies_of(job.subsystem, job.key) dependency,
            gaia.job_by_key(dependency.upstream_subsystem, dependency.upstream_key) upstream
        where dependency.plan_token is not null and upstream.state = 'succeeded')
    ) and (
        ends_as is not null
        or state = 'running' and exists (select from gaia.cancellation_by_key(job.subsystem, job.key))
        -- A clean-up job without an `always` dependency was enqueued or called by another clean-up job, so the clean-up has begun.
        or is_cleanup and (gaia.has_begun(job) or not exists (select from gaia.dependencies_of(job.subsystem, job.key) where always)))
$$;

-- Ends the cancellation of a run, and runs its discarded and cancelled jobs again, in the caller's transaction.
-- A job that a person has cancelled or dropped stays as it is.
-- The jobs in `repeat` run again with all their steps and with new idempotency keys, even if they have succeeded.
--   select * from gaia.retry_run('import-may', repeat => '{shop/import-may/tidy}');
-- `outcome` is 'retried'; 'unknown'; or 'busy' if nothing was changed, because `busy_job` must end first. That can be a job of
-- another tick, if the run is a tick of a schedule whose ticks must not overlap.
-- This can take the lock of a backlog, so commit at once.
create or replace function gaia.retry_run(
    run text, repeat text[] default '{}', out outcome text, out retried integer, out was_cancelled boolean, out busy_job text)
language plpgsql set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    the_run constant text := retry_run.run;
    stopped record;
begin
    perform gaia.check_run(the_run);
    select 'retried', 0, false, coalesce(repeat, '{}') into outcome, retried, was_cancelled, repeat;
    perform from gaia.run_cancellation where hash = gaia.text_hash(the_run) and lifted_at is null for update;
    if not found and not exists (select from gaia.job where run = the_run) and not exists (select from gaia.dead_letters_of_run(the_run))
    then
        outcome := 'unknown';
        return;
    end if;
    perform gaia.lock_for_retry(array_agg(subsystem), array_agg(key)) from gaia.job
    where run = the_run
      and (state in ('discarded', 'cancelled') or subsystem || '/' || key = any (repeat)
           or finished_at is null and not gaia.has_begun(job)
             and (repeat <> '{}' or exists (select from gaia.dependencies_of(job.subsystem, job.key) where always)));
    stopped := gaia.stopped_in_run(the_run, repeat);
    perform gaia.hold_schedules(array[the_run]);
    busy_job := coalesce(gaia.busy_job(the_run), gaia.overlapping_job(the_run));
    if busy_job is not null then
        outcome := 'busy';
        return;
    end if;

    -- Until we commit, workers still cancel jobs that we cannot see. The leader retries those: see lifting.functions.sql.
    update gaia.run_cancellation set lifted_at = now(), sweep_at = now() where hash = gaia.text_hash(the_run) and lifted_at is null;
    was_cancelled := found;
    -- Cancelling the run added a row to gaia.cancellation for each running job. We delete these rows, unless the job is undoing its steps.
    -- Otherwise a job that has become indeterminate would be cancelled as soon as an operator resolves its step.
    delete from gaia.cancellation where ctid = any (array(
        select (select ctid from gaia.cancellation where subsystem = job.subsystem and key = job.key and not is_decision)
        from gaia.job where was_cancelled and run = the_run and ends_as is null));
    retried := gaia.run_again(stopped.subsystems, stopped.keys, false, repeat, 'run again with its run');
    perform gaia.note_left_alone(the_run, stopped.subsystems, stopped.keys) where was_cancelled;
    -- Jobs that have not started may depend on the jobs that now run again, and must wait for them. Without `repeat`, only an
    -- `always` dependency can have been met by such a job. The leader would notice that too, but a worker could be faster.
    perform gaia.wait_again(array_agg(subsystem), array_agg(key)) from gaia.job
    where retried > 0 and run = the_run and finished_at is null and not gaia.has_begun(job)
      and (repeat <> '{}'
           or waits_for is distinct from 'jobs' and exists (select from gaia.dependencies_of(job.subsystem, job.key) where always));
end $$;
