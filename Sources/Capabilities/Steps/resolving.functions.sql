-- What an operator decides about one step: it has succeeded, it is skipped, or its sleep is over.

-- Returns why an operator's decision does not fit the steps of a job, or null. If `the_step` is null, it is about the whole job.
create or replace function gaia.flaw_in_decision(job gaia.job, the_step text, decision text, the_output text) returns text
language plpgsql stable as $$
declare
    bytes_max constant integer := (gaia.step_limits()).output_bytes;
    job_name constant text := job.subsystem || '/' || job.key;
    is_undoing constant boolean := (select undo_reason is not null from gaia.step_summary(job.subsystem, job.key));
    started constant text[] := array(select name from gaia.steps_of(job.subsystem, job.key) where state = 'started' order by number);
    -- The steps that an operator can give a result. The handler has seen a recorded failure, so that must stay unless the job winds down.
    undecided constant text[] := started || array(
        select name from gaia.steps_of(job.subsystem, job.key) step
        where state <> 'started' and gaia.is_uncertain(step) and (is_undoing or state <> 'failed') and not starts_with(name, 'undo:')
        order by number
    ) || array(select 'undo:' || name from gaia.outstanding_undos(job.subsystem, job.key) where is_undoing);
    named gaia.step;
begin
    select * into named from gaia.step_by_name(job.subsystem, job.key, the_step);
    return case
        when the_step is null then case
            when decision = 'skipped' then 'only a step can be skipped; name it with --step'
            when decision = 'discarded' then null
            when started <> '{}' then format('the step ''%s'' of %s has begun and has no result; decide about it: %s',
                started[1], job_name, gaia.shell_command('gaia job resolve %s --step %s --as %s', job_name, started[1], decision))
            when is_undoing then format('%s winds down, so it cannot succeed; decide about one of its steps; see: %s',
                job_name, gaia.shell_command('gaia job explain %s', job_name)) end
        when decision = 'discarded' then format(
            'the step ''%s'' cannot be discarded; to discard the whole job, name no step', left(the_step, 200))
        when decision = 'skipped' then case
            when starts_with(the_step, 'undo:') and named.state is distinct from 'started' then format(
                'an undo cannot be skipped; to go on without it, skip its step: %s',
                gaia.shell_command('gaia job resolve %s --step %s --as skipped', job_name, left(substr(the_step, 6), 200)))
            when named.name is null then format('%s has no step ''%s''; see: %s',
                job_name, left(the_step, 200), gaia.shell_command('gaia job steps %s', job_name))
            when named.kind in ('all', 'first') then format('''%s'' is a group of branches; skip one of its steps instead', the_step) end
        when named.kind = 'signal' then format(
            'the step ''%s'' waits for a signal, so it cannot be given a result; see: %s',
            the_step, gaia.shell_command('gaia job explain %s', job_name))
        -- An undo needs the result of its step, so an operator can correct that. But we never replace a result by nothing.
        when is_undoing and gaia.is_outstanding(named) and the_output is null then format(
            'the step ''%s'' has a result already; to replace it, add --output, and if you have undone it by hand, name ''undo:%s''',
            the_step, the_step)
        when the_step <> all (undecided) and (is_undoing and gaia.is_outstanding(named)) is not true then format(
            '%s has no indeterminate step ''%s''; %s', job_name, left(the_step, 200),
            case undecided when '{}' then 'decide about the whole job, without a step'
                else 'name ''' || array_to_string(undecided[:10], ''' or ''') || '''' end)
        when octet_length(the_output) > bytes_max then format(
            'the result of the step ''%s'' has %s bytes, and the limit is %s; give a reference instead',
            the_step, octet_length(the_output), bytes_max) end;
end $$;

-- Applies an operator's decision to a step of a locked job, or raises an error if it does not fit. If `the_step` is null, we only check it.
create or replace function gaia.resolve_step(job gaia.job, the_step text, decision text, the_output text) returns void
language plpgsql as $$
declare
    flaw constant text := gaia.flaw_in_decision(job, the_step, decision, the_output);
    its_undo gaia.step;
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    elsif the_step is null then
        return;
    elsif decision = 'skipped' then
        perform gaia.skip_step(job, the_step);
        return;
    end if;
    -- An undo that was done by hand may have no row yet.
    insert into gaia.step (subsystem, key, name, number, kind, state, token, output, started_at, finished_at)
    select subsystem, key, the_step, steps + 1, 'step', 'succeeded', job.token, coalesce(the_output, 'null'), now(), now()
    from gaia.job_steps_of(job.subsystem, job.key)
    on conflict (key, subsystem, name) do update
    set state = 'succeeded', output = excluded.output, finished_at = now(), is_in_doubt = false, member_of = null;
    -- If the step's undo has failed with the old result, it runs again with the new one. That is a correction, so rule 1 decides its key.
    select * into its_undo from gaia.step_by_name(job.subsystem, job.key, 'undo:' || the_step) where state = 'failed';
    if found then
        perform gaia.revise_steps(job, array[its_undo.name]) where gaia.gets_new_key(its_undo, false, true);
        perform gaia.reopen_rows(job, array[its_undo.name]);
    end if;
    perform gaia.count_steps(job.subsystem, job.key);
end $$;

-- Replaces the output of a locked job's step, if it does not decode or was not stored. Raises an error as gaia.resolve_step does.
create or replace function gaia.replace_step_output(locked gaia.job, the_step text, the_output text) returns void
language plpgsql as $$
begin
    -- Make the step indeterminate, so that it can be resolved.
    update gaia.step set state = 'started', output = null, finished_at = null
    where key = locked.key and subsystem = locked.subsystem and name = the_step and kind in ('step', 'call')
      and state in ('succeeded', 'unstorable');
    perform gaia.resolve_step(locked, the_step, 'succeeded', the_output);
end $$;

-- Ends the sleep of a locked job that waits in a step. Returns false if it waits for no time.
-- Raises invalid_parameter_value (22023) if the job waits only for signals or calls, because it would wait again at once.
create or replace function gaia.end_sleep(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
declare
    awaited gaia.step;
begin
    select * into awaited from gaia.awaited_steps(the_subsystem, the_key) order by kind = 'sleep' desc, number limit 1;
    if awaited.kind in ('all', 'first') or not found and (select ending is not null from gaia.job_steps_of(the_subsystem, the_key)) then
        -- The job waits for children that are being stopped.
        return false;
    elsif not found then
        perform gaia.make_due(the_subsystem, the_key, now());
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
