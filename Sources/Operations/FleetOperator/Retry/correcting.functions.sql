-- A retry with another payload withdraws the jobs that the old payload has enqueued. See "Correcting a plan" in docs/how-to/workflows.md.
--
-- For example, a handler enqueues mails to a wrong list, and fails. The corrected retry cancels these mails with the code 'withdrawn'.
-- If the new attempt enqueues one of their keys again, a new job replaces the withdrawn one: see gaia.make_room.
--
-- The children of a step that the retry keeps are not withdrawn. That step does not run again, so nothing would enqueue them again.

-- Whether a clean-up job has something to clean up: its parent has released it, and a job upstream of it has started.
create or replace function gaia.has_work_to_clean(cleanup gaia.job, parent gaia.job) returns boolean
language sql stable as $$
    with recursive earlier (subsystem, key) as (
        select upstream_subsystem, upstream_key from gaia.dependencies_of(cleanup.subsystem, cleanup.key)
        where always and plan_token is null and not exists (
            select from gaia.dependencies_of(cleanup.subsystem, cleanup.key) hold
            where not hold.always
              and hold.plan_token > (select coalesce(waited_token, 0) from gaia.step_summary(parent.subsystem, parent.key)))
        union
        select upstream_subsystem, upstream_key from earlier, gaia.dependencies_of(earlier.subsystem, earlier.key) where plan_token is null
    )
    select exists (select from earlier, gaia.job_by_key(earlier.subsystem, earlier.key) job where not gaia.has_never_run(job))
$$;

-- Returns what a correction of `parent` does with one of its children: 'withdraw', 'hold', 'keep' (with its step), or null for nothing.
-- We hold a clean-up job that has work to do, until the new attempt has enqueued the rest of what it must wait for.
create or replace function gaia.fate_of_child(child gaia.job, parent gaia.job, reopened text[]) returns text
language plpgsql stable as $$
declare
    family gaia.job_family;
    ordering gaia.job_order;
begin
    select * into family from gaia.job_family_of(child.subsystem, child.key);
    select * into ordering from gaia.job_order_of(child.subsystem, child.key);
    return case
        when not family.is_planned or not gaia.has_never_run(child) or child.state = 'succeeded' or ordering.replaced_by is not null
            or gaia.why_ended(child.state, child.errors) in ('withdrawn', 'erased') or gaia.is_given_up(child) then null
        -- Other jobs rely on it: one has called it, or it runs in place of their debounced jobs.
        when family.is_called and exists (
            select from gaia.open_callers(child.subsystem, child.key) caller
            where caller.is_waiting and gaia.is_unfinished(caller.subsystem, caller.key)) then null
        when ordering.debounce is not null
            and exists (select from gaia.backlog where subsystem = child.subsystem and replaced_by = child.key offset 0) then null
        when family.is_cleanup and child.finished_at is null and gaia.has_work_to_clean(child, parent) then 'hold'
        when family.planned_in is not null and gaia.keeping_step(child, reopened) is not null then 'keep'
        else 'withdraw' end;
end $$;

-- Withdraws the children of a locked job that is about to run again with another payload. `repeat` names the steps to repeat.
create or replace function gaia.withdraw_children(parent gaia.job, repeat text[]) returns void
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    reopened constant pg_catalog.text[] := gaia.names_to_reopen(parent, repeat);
    child gaia.job;
    fate pg_catalog.text;
begin
    -- Lock in one statement and decide in the next, because a worker can be claiming a child.
    perform from (select subsystem, key from gaia.children_of(parent) job where gaia.has_never_run(job) order by subsystem, key) listed,
        lateral (select from gaia.job where subsystem = listed.subsystem and key = listed.key for no key update) locked;
    for child in select * from gaia.children_of(parent) order by subsystem, key loop
        fate := gaia.fate_of_child(child, parent, reopened);
        if fate = 'hold' then
            insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, plan_token, acyclic)
            values (child.subsystem, child.key, parent.subsystem, parent.key, true, parent.token + 1, true)
            on conflict on constraint dependency_pkey do update
            set state = 'waiting', progress = 'busy', always = true,
                plan_token = case when dependency.plan_token is not null then excluded.plan_token end;
            perform gaia.attach(array[parent.subsystem], array[parent.key]), gaia.hold_back(child.subsystem, child.key);
        elsif fate = 'withdraw' then
            -- The child no longer waits for its parent. A follow-up job, which the parent has named in `before`, no longer waits for it.
            delete from gaia.dependency
            where (subsystem, key, upstream_subsystem, upstream_key) = (child.subsystem, child.key, parent.subsystem, parent.key);
            delete from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = child.subsystem || '/' || child.key and is_from_before
              and exists (
                  select from gaia.job
                  where subsystem = dependency.subsystem and key = dependency.key and gaia.has_never_run(job) for no key update);
            delete from gaia.discarded_job where subsystem = child.subsystem and key = child.key;
            perform gaia.end_job(child.subsystem, child.key, 'cancelled', gaia.new_error('cancelled', 'withdrawn', format(
                '%s/%s had enqueued it, and was retried with another payload', parent.subsystem, parent.key)));
        end if;
    end loop;
end $$;

-- Call this before a retry of locked jobs, with the arguments of gaia.run_again. It must come first, because the retry would otherwise
-- run the children again that were cancelled together with their parent.
create or replace function gaia.withdraw_old_plans(subsystems text[], keys text[], is_named boolean, repeat text[], payloads text[])
returns void
language plpgsql as $$
declare
    corrected constant pg_catalog.text[] := array(
        select job.subsystem || '/' || job.key
        from unnest(subsystems, keys, payloads) given (subsystem, key, payload), gaia.job_by_key(given.subsystem, given.key) job
        where given.payload is not null and not gaia.is_same_json(given.payload, job.payload)
          and exists (select from gaia.children_of(job)));
begin
    if corrected <> '{}' then
        perform gaia.withdraw_children(job, gaia.steps_to_repeat(job, subsystems, keys, is_named, repeat))
        from gaia.judge_retry(subsystems, keys, is_named, repeat, null) judged, gaia.job_by_key(judged.subsystem, judged.key) job
        where judged.reason is null and judged.subsystem || '/' || judged.key = any (corrected);
    end if;
end $$;

-- A new job has replaced a withdrawn one. The jobs that name its key in `after` wait for the new job, even if they have given up already.
create or replace function gaia.recall_dependents(the_subsystem text, the_key text) returns void
language plpgsql as $$
declare
    the_job constant pg_catalog.text := the_subsystem || '/' || the_key;
begin
    perform gaia.wait_again(array_agg(subsystem), array_agg(key))
    from (
        select locked.* from (select * from gaia.dependencies_on(the_job) where not is_call order by subsystem, key) dependency, lateral (
            select subsystem, key from gaia.job
            where subsystem = dependency.subsystem and key = dependency.key and finished_at is null and not gaia.has_begun(job)
            for no key update) locked) waiting;
    -- A retry leaves a skipped job alone, unless we name it as one to repeat.
    perform gaia.run_again(array_agg(job.subsystem), array_agg(job.key), false,
        coalesce(array_agg(job.subsystem || '/' || job.key) filter (where gaia.is_not_needed(job.state, job.errors)), '{}'),
        format('run again, because %s was enqueued again', the_job))
    from gaia.dependencies_on(the_job) dependency, gaia.job_by_key(dependency.subsystem, dependency.key) job
    where not dependency.is_call and job.state = 'cancelled' and gaia.has_never_run(job)
      and (gaia.own_objection(job, false, '{}', null)).reason is null
    having count(*) > 0;
end $$;
