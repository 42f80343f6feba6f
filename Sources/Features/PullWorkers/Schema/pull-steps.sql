-- The steps of pull workers. The engine's steps.functions.sql has the rules. This file adds the check of the worker, and the JSON.

-- A text that changes with each progress report, and whenever a step begins or is recorded. The leader extends a claim when this text
-- changes, so a step extends its claim without a further write.
create or replace function gaia.last_report(progress jsonb, steps integer, steps_started integer) returns text
language sql immutable as $$ select steps::text || ' ' || steps_started::text || ' ' || coalesce(progress ->> 'at', '') $$;

-- `StepResult` in openapi.json.
create or replace function gaia.pulled_step(step gaia.step) returns json
language plpgsql stable as $$
declare
    child constant text := step.child_subsystem || '/' || step.child_key;
    head constant text := '{"state":"' || step.state || '","kind":"' || step.kind || '"'
        || coalesce(',"job":' || to_json(child)::text, '');
begin
    if step.kind = 'step' and step.state = 'failed' then
        return (head || ',"error":' || step.output || '}')::json;
    end if;
    return (head || case step.state
        when 'succeeded' then ',"output":' || coalesce(step.output, 'null')
        when 'timed-out' then ',"error":' || json_build_object('code', 'signal.timed-out', 'message', format(
            'the step ''%s'' got no signal ''%s'' in time; a handler can catch that', step.name, step.signal))::text
        when 'cancelled' then ',"error":' || json_build_object('code', 'cancelled', 'message', coalesce(step.output, '""')::json)::text
        when 'failed' then ',"error":' || json_build_object('code', 'call.failed', 'message', format(
            'the step ''%s'' has called %s, which did not succeed; a handler can catch that',
            step.name, child), 'cause', step.output::json)::text
        when 'erased' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the result of the step ''%s'' was erased; repeat the step', step.name))::text
        when 'removed' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the step ''%s'' has called a job whose output retention has removed; call one with another key, '
            'then repeat the step', step.name))::text
        when 'too-large' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the result of the step ''%s'' exceeds the limit of %s bytes for the results of a job; send or return references instead, '
            'then repeat the step', step.name, (gaia.step_limits()).total_bytes))::text
        else '' end || '}')::json;
end $$;

-- Calls gaia.write_step if the principal can act as the worker that has the claim. That check needs no lock, because a token never passes
-- to another worker. `result` is the step as JSON, unless `answer` says why nothing was written.
create or replace function gaia.write_pulled_step(
    the_principal text, scopes text[], the_worker bigint, the_epoch integer, the_subsystem text, the_key text, the_token bigint,
    verb text, the_name text, value text, time_ms bigint, is_shared boolean, out answer text, out result text)
language plpgsql as $$
declare
    written record;
    stored gaia.step;
begin
    if not exists (
        select from gaia.owned_worker(the_principal, the_worker) caller, gaia.job_by_key(the_subsystem, the_key) job
        where (caller.epoch, job.token, job.worker, job.epoch) = (the_epoch, the_token, the_worker, the_epoch)
          and caller.state <> 'gone' and gaia.missing_work_grant(scopes, caller.subsystems, caller.name) is null) then
        answer := 'stale';
        return;
    end if;
    written := gaia.write_step(the_subsystem, the_key, the_token, verb, the_name, value, time_ms, is_shared);
    answer := written.answer;
    if answer in ('stale', 'busy', 'invalid', 'repeated') then
        result := written.result;
        return;
    elsif verb in ('record', 'start', 'forget') and answer <> 'erased' then
        stored.kind := 'step';
        stored.state := answer;
        stored.output := written.result;
    else
        select * into stored from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    -- 'fail' can name a call or a wait. Nothing has checked that the principal may read a called job, so its result is left out.
    result := case when verb = 'fail' and stored.kind <> 'step' then json_build_object('state', stored.state, 'kind', stored.kind)
        else gaia.pulled_step(stored) end;
end $$;
