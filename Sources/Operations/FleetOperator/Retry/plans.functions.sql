-- The plan of a retry: what it would do with each job and step. An operator sees the plan first. These functions change nothing.
--
-- For example, this returns a line for the job, one for each of its steps, and one for each job that was cancelled because of it:
--   select * from gaia.retry_plan('shop', 'order-17', repeat => '{label}');

-- Returns the lines of a retry's preview for the steps of one job. It includes the children that the job would call again.
create or replace function gaia.step_lines(stored gaia.job, repeat text[]) returns setof gaia.retry_line
language plpgsql stable as $$
declare
    step gaia.step;
    line gaia.retry_line;
    child gaia.job;
    reopened constant text[] := array(select name from gaia.steps_to_reopen(stored, repeat) where stored.steps > 0);
begin
    for step in select * from gaia.steps_of(stored.subsystem, stored.key) where stored.steps > 0 order by number loop
        -- If the job winds down, a retry only runs its undos. Otherwise it runs none. Groups are no work of their own.
        continue when step.name <> all (repeat) and (step.kind in ('all', 'first') or step.state = 'skipped' or case
            when starts_with(step.name, 'undo:') then stored.ends_as is null
            when stored.ends_as is not null then not gaia.is_done(step)
            else step.state = 'withdrawn' and step.name <> all (reopened) end);
        select * into child from gaia.job where subsystem = step.child_subsystem and key = step.child_key;
        line.job := stored.subsystem || '/' || stored.key;
        line.step := step.name;
        line.action := case
            when step.name = any (repeat) then 'repeat'
            when step.state in ('failed', 'timed-out') and step.name <> all (reopened) then 'leave'
            when gaia.is_done(step) then case when step.name = any (reopened) then 'run' else 'keep' end
            when child.state = 'succeeded' and step.began > 0 then 'keep' else 'run' end;
        line.reason := case line.action
            when 'repeat' then step.state when 'leave' then 'caught' when 'run' then case when gaia.is_done(step) then 'undone' end end;
        return next line;
        if line.action in ('run', 'repeat') and child.state in ('discarded', 'cancelled') and not gaia.is_done(step) then
            return next (child.subsystem || '/' || child.key, null, 'run', null, null)::gaia.retry_line;
            return query select * from gaia.step_lines(child, '{}');
        end if;
    end loop;
end $$;

-- Previews what gaia.retry would do, and changes nothing. The first row is about the job itself.
create or replace function gaia.retry_plan(the_subsystem text, the_key text, the_payload text default null, repeat text[] default '{}')
returns setof gaia.retry_line
language plpgsql stable as $$
declare
    stored gaia.job;
    judged record;
    line gaia.retry_line;
    withdrawn text[] := '{}';
    reopened text[];
begin
    select * into stored from gaia.job where subsystem = the_subsystem and key = the_key;
    repeat := coalesce(repeat, '{}');
    perform gaia.check_retry(stored, the_payload, repeat);
    for judged in
        select *, subsystem || '/' || key as job, (subsystem, key) = (the_subsystem, the_key) as is_named
        from gaia.judge_retry(array[the_subsystem], array[the_key], true, repeat, null) order by is_named desc, subsystem, key
    loop
        if judged.is_named and judged.reason is null and not gaia.is_same_json(coalesce(the_payload, stored.payload), stored.payload) then
            reopened := array(select name from gaia.steps_to_reopen(stored, repeat));
            withdrawn := array(
                select subsystem || '/' || key from gaia.children_of(stored) child
                where gaia.fate_of_child(child, stored, reopened) = 'withdraw' order by subsystem, key);
        end if;
        continue when judged.job = any (withdrawn);
        if judged.is_named and judged.reason is null and gaia.overlapping_job(stored.run) is not null then
            return next (judged.job, null, 'leave', 'overlap', gaia.overlapping_job(stored.run))::gaia.retry_line;
            return;
        end if;
        line := (judged.job, null, case when judged.reason is null then 'run' else 'leave' end, judged.reason, judged.other);
        if judged.is_named and judged.reason is null then
            -- The operator named this job, so we retry it even if a bulk retry would skip it. `reason` then says what the objection is.
            -- If work could be done twice, the action is 'repeat', and the operator must confirm it.
            line.reason := case
                when stored.ends_as is not null or gaia.has_skipped_step(stored) then null
                when stored.state = 'indeterminate' then stored.state
                when gaia.may_have_run(stored) then 'may-have-run'
                when stored.is_child and not gaia.is_wanted(stored, true) then 'caught' end;
            line.other := case when line.reason = 'caught' then stored.parent_subsystem || '/' || stored.parent_key end;
            if line.reason is null and stored.ends_as is null then
                select 'compensated', other into line.reason, line.other from gaia.compensated(array[line.job], '{}') where job = line.job;
            end if;
            if line.reason is null then
                select 'undecodable-signal', name into line.reason, line.other
                from gaia.undecodable_signal(stored) where name <> all (repeat);
            end if;
            line.action := case when line.reason is null then 'run' else 'repeat' end;
            if stored.ends_as is not null then
                line.reason := 'undoing';
            elsif line.reason is null then
                select * into line.reason, line.other from gaia.retry_objection(stored, false)
                where reason in ('decided', 'dropped');
            end if;
        end if;
        return next line;
        if judged.is_named and judged.reason is null then
            return query select * from gaia.step_lines(stored, repeat);
        end if;
    end loop;
    return query select unnest(withdrawn), null::text, 'leave', 'old-payload', null::text;
    return query
    select subsystem || '/' || key, null::text, 'keep', 'old-payload', gaia.keeping_step(child, reopened)
    from gaia.children_of(stored) child
    where reopened is not null and gaia.fate_of_child(child, stored, reopened) = 'keep' order by subsystem, key;
end $$;

-- Previews what gaia.retry_run would do with each job of a run, and changes nothing.
create or replace function gaia.retry_run_plan(run text, repeat text[] default '{}') returns setof gaia.retry_line
language plpgsql stable set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    the_run constant text := retry_run_plan.run;
begin
    repeat := coalesce(repeat, '{}');
    return query
    with judged as materialized (
        select stored, job, verdict.reason, verdict.other, job = any (repeat) as is_repeated
        from gaia.stopped_in_run(the_run, repeat) stopped,
            gaia.judge_retry(stopped.subsystems, stopped.keys, false, repeat, the_run) verdict,
            gaia.job_by_key(verdict.subsystem, verdict.key) stored, lateral (select verdict.subsystem || '/' || verdict.key) named (job)
    )
    select job, null::text, case when reason is not null then 'leave' when is_repeated then 'repeat' else 'run' end,
        coalesce(reason, case
            when not is_repeated then null
            when gaia.is_not_needed((stored).state, (stored).errors) then 'not-needed'
            when (stored).is_cleanup and gaia.has_begun(stored) then 'clean-up' else (stored).state end), other
    from judged
    union
    select line.* from judged, gaia.step_lines(stored, '{}') line
    where judged.reason is null and not is_repeated and (stored).steps > 0 and line.step is not null and line.action in ('keep', 'leave')
    union
    select subsystem || '/' || key, null, 'keep', case when is_cleanup and not is_child then 'clean-up' end, null
    from gaia.job where run = the_run and state = 'succeeded' and subsystem || '/' || key <> all (repeat)
    union
    select subsystem || '/' || key, null, 'leave', 'dead-lettered', null from gaia.dead_letters_of_run(the_run) where dropped_at is null;
end $$;
