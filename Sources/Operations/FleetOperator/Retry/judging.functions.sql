-- Which jobs a retry runs again.
--
-- gaia.judge_retry decides that for the retry itself, its preview (plans.functions.sql) and our advice to operators.
-- It follows rules 1, 2 and 5 of docs/guarantees.md: we keep what has succeeded, respect decisions, and treat a run as one unit.

-- Whether a job that must not be repeated was cancelled while its handler ran.
create or replace function gaia.may_have_run(job gaia.job) returns boolean
language sql immutable as $$
    select job.state = 'cancelled' and not job.repeatable and coalesce((gaia.last_error(job.errors)).worker, '') <> ''
$$;

-- Returns the run whose cancellation does not keep a child from running again, or else `lifted_run`. A child that is called again leaves
-- its cancelled run, and joins that of its caller.
create or replace function gaia.run_to_leave(child gaia.job, lifted_run text) returns text
language sql stable as $$
    select case when is_child and not has_own_run then run else lifted_run end from gaia.job_family_of(child.subsystem, child.key)
$$;

-- Returns why a job cannot be retried, or null. We check only the job and its children. `other` names the step, job or run in the way.
-- - is_named: the operator asked for this specific job. That overrides earlier decisions, such as a cancellation.
-- - repeat: the steps that the operator wants to run again.
-- - lifted_run: the run that is being retried, if any. We ignore that it is cancelled.
create or replace function gaia.own_objection(
    stored gaia.job, is_named boolean, repeat text[], lifted_run text, out reason text, out other text)
language plpgsql stable as $$
declare
    family gaia.job_family;
    is_ending boolean := false;
    has_steps boolean := false;
    child gaia.job;
begin
    if not stored.is_plain then
        select * into family from gaia.job_family_of(stored.subsystem, stored.key);
        select steps.ends_as is not null, steps.has_steps into is_ending, has_steps
        from gaia.step_summary(stored.subsystem, stored.key) steps;
    end if;
    reason := case
        when stored.finished_at is null or stored.state = 'succeeded' then stored.state
        when stored.erased and (stored.payload = '{}' or gaia.why_ended(stored.state, stored.errors) = 'erased') then 'erased'
        when gaia.why_ended(stored.state, stored.errors) = 'withdrawn' then 'withdrawn'
        when stored.details_removed then 'details-removed'
        when family.outlived and not gaia.is_run_kept(family.run, '{}') then 'outlived'
        when family.run is distinct from lifted_run and not is_ending
            and gaia.run_cancel_reason(family.run, family.is_cleanup) is not null then 'run-cancelled'
        when is_named then null
        when stored.state = 'indeterminate' and not gaia.has_skipped_step(stored) then stored.state
        when gaia.is_given_up(stored) then case stored.state when 'cancelled' then 'decided' else 'dropped' end
        when gaia.may_have_run(stored) then 'may-have-run' end;
    other := case when reason = 'run-cancelled' then family.run end;
    if reason is not null or not has_steps then
        return;
    end if;
    select * into reason, other from gaia.step_objection(stored, is_named, repeat);
    if reason is not null then
        return;
    end if;
    for child in select * from gaia.children_to_retry(stored, repeat) loop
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
          and (begun.started_at is distinct from begun.finished_at or (select has_steps from gaia.step_summary(begun.subsystem, begun.key)))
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
      and (upstream.state = 'cancelled' or gaia.is_given_up(upstream))
      and (dependency.plan_token <= (select waited_token from gaia.step_summary(upstream.subsystem, upstream.key))) is not true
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
    elsif reason is null and not is_named and not job.is_plain then
        select 'caught', parent_subsystem || '/' || parent_key into reason, other from gaia.job_family_of(job.subsystem, job.key)
        where case when is_child then not gaia.is_wanted(job, true) end;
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
    if reason is null and not stored.is_plain then
        select 'overlap', running into reason, other
        from gaia.job_family_of(stored.subsystem, stored.key) family, gaia.overlapping_job(family.run) running where running is not null;
    end if;
end $$;
