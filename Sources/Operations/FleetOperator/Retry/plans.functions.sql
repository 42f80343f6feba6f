-- The plan of a retry: what it would do with each job and step. An operator sees the plan first. These functions change nothing.
--
-- For example, this returns a line for the job, one for each of its steps, and one for each job that was cancelled because of it:
--   select * from gaia.retry_plan('shop', 'order-17', repeat => '{label}');

-- Previews what gaia.retry would do, and changes nothing. The first row is about the job itself.
create or replace function gaia.retry_plan(the_subsystem text, the_key text, the_payload text default null, repeat text[] default '{}')
returns setof gaia.retry_line
language plpgsql stable as $$
declare
    stored gaia.job;
    family gaia.job_family;
    is_ending constant boolean := (select ends_as is not null from gaia.step_summary(the_subsystem, the_key));
    judged record;
    line gaia.retry_line;
    withdrawn text[] := '{}';
    reopened text[];
begin
    select * into stored from gaia.job where subsystem = the_subsystem and key = the_key;
    select * into family from gaia.job_family_of(the_subsystem, the_key);
    repeat := coalesce(repeat, '{}');
    perform gaia.check_retry(stored, the_payload, repeat);
    for judged in
        select *, subsystem || '/' || key as job, (subsystem, key) = (the_subsystem, the_key) as is_named
        from gaia.judge_retry(array[the_subsystem], array[the_key], true, repeat, null) order by is_named desc, subsystem, key
    loop
        if judged.is_named and judged.reason is null and not gaia.is_same_json(coalesce(the_payload, stored.payload), stored.payload) then
            reopened := gaia.names_to_reopen(stored, repeat);
            withdrawn := array(
                select subsystem || '/' || key from gaia.children_of(stored) child
                where gaia.fate_of_child(child, stored, reopened) = 'withdraw' order by subsystem, key);
        end if;
        continue when judged.job = any (withdrawn);
        if judged.is_named and judged.reason is null and gaia.overlapping_job(family.run) is not null then
            return next (judged.job, null, 'leave', 'overlap', gaia.overlapping_job(family.run))::gaia.retry_line;
            return;
        end if;
        line := (judged.job, null, case when judged.reason is null then 'run' else 'leave' end, judged.reason, judged.other);
        if judged.is_named and judged.reason is null then
            -- The operator named this job, so we retry it even if a bulk retry would skip it. `reason` then says what the objection is.
            -- If work could be done twice, the action is 'repeat', and the operator must confirm it.
            line.reason := case
                when is_ending or gaia.has_skipped_step(stored) then null
                when stored.state = 'indeterminate' then stored.state
                when gaia.may_have_run(stored) then 'may-have-run'
                when family.is_child and not gaia.is_wanted(stored, true) then 'caught' end;
            line.other := case when line.reason = 'caught' then family.parent_subsystem || '/' || family.parent_key end;
            if line.reason is null and not is_ending then
                select 'compensated', other into line.reason, line.other from gaia.compensated(array[line.job], '{}') where job = line.job;
            end if;
            if line.reason is null then
                select 'undecodable-signal', undecodable_signal into line.reason, line.other
                from gaia.steps_in_the_way(stored) where undecodable_signal is not null and undecodable_signal <> all (repeat);
            end if;
            line.action := case when line.reason is null then 'run' else 'repeat' end;
            if is_ending then
                line.reason := 'undoing';
            elsif line.reason is null then
                select * into line.reason, line.other from gaia.retry_objection(stored, false)
                where reason in ('decided', 'dropped');
            end if;
        end if;
        return next line;
        if judged.is_named and judged.reason is null then
            return query select *, null::text from gaia.step_lines(stored, repeat);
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
            when gaia.has_begun(stored) and (select is_cleanup from gaia.job_family_of((stored).subsystem, (stored).key)) then 'clean-up'
            else (stored).state end), other
    from judged
    union
    select line.*, null from judged, gaia.step_lines(stored, '{}') line
    where judged.reason is null and not is_repeated and not (stored).is_plain and line.step is not null
      and line.action in ('keep', 'leave')
    union
    select job.subsystem || '/' || job.key, null, 'keep', case when is_cleanup and not is_child then 'clean-up' end, null
    from (select * from gaia.job_family where run = the_run offset 0) family, gaia.job_by_key(family.subsystem, family.key) job
    where state = 'succeeded' and job.subsystem || '/' || job.key <> all (repeat)
    union
    select subsystem || '/' || key, null, 'leave', 'dead-lettered', null from gaia.dead_letters_of_run(the_run) where dropped_at is null;
end $$;
