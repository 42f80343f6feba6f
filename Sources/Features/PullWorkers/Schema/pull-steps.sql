-- The steps of pull workers. The rules are in the engine's steps.sql; this adds the check of the worker, and the JSON of the protocol.

-- Changes with each progress report, and whenever a step begins or is recorded. So a step extends its claim without a further write.
create or replace function gaia.last_report(progress jsonb, steps integer, steps_started integer) returns text
language sql immutable as $$ select steps::text || ' ' || steps_started::text || ' ' || coalesce(progress ->> 'at', '') $$;

-- `StepResult` in openapi.json.
create or replace function gaia.pulled_step(s gaia.step) returns json
language plpgsql stable as $$
declare
    child constant text := s.child_subsystem || '/' || s.child_key;
    head constant text := '{"state":"' || s.state || '","kind":"' || s.kind || '"' || coalesce(',"job":' || to_json(child)::text, '');
begin
    if s.kind = 'step' and s.state = 'failed' then
        return (head || ',"error":' || s.output || '}')::json;
    end if;
    return (head || case s.state
        when 'succeeded' then ',"output":' || coalesce(s.output, 'null')
        when 'timed-out' then ',"error":' || json_build_object('code', 'signal.timed-out', 'message', format(
            'the step ''%s'' got no signal ''%s'' in time; a handler can catch that', s.name, s.signal))::text
        when 'cancelled' then ',"error":' || json_build_object('code', 'cancelled', 'message', coalesce(s.output, '""')::json)::text
        when 'failed' then ',"error":' || json_build_object('code', 'call.failed', 'message', format(
            'the step ''%s'' has called %s, which did not succeed; a handler can catch that',
            s.name, child), 'cause', s.output::json)::text
        when 'erased' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the result of the step ''%s'' was erased; repeat the step', s.name))::text
        when 'removed' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the step ''%s'' has called a job whose output retention has removed; call one with another key, '
            'then repeat the step', s.name))::text
        when 'too-large' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the result of the step ''%s'' exceeds the limit of %s bytes for the results of a job; send or return references instead, '
            'then repeat the step', s.name, (gaia.step_limits()).total_bytes))::text
        else '' end || '}')::json;
end $$;

-- gaia.write_step, if the principal can act as the worker that has the claim. Unless `answer` says why nothing was written, `result` is
-- the step as JSON. The check needs no lock, because a token never passes to another worker.
create or replace function gaia.write_pulled_step(
    the_principal text, scopes text[], the_worker bigint, the_epoch integer, the_subsystem text, the_key text, the_token bigint,
    verb text, the_name text, value text, time_ms bigint, is_shared boolean, out answer text, out result text)
language plpgsql as $$
declare
    written record;
    one gaia.step;
begin
    if not exists (
        select from gaia.worker w, gaia.pull_worker p, gaia.job j
        where w.id = the_worker and p.worker = the_worker and j.subsystem = the_subsystem and j.key = the_key
          and (p.principal || '', w.epoch, j.token, j.worker + 0, j.epoch) = (the_principal, the_epoch, the_token, the_worker, the_epoch)
          and w.state || '' <> 'gone' and gaia.missing_work_grant(scopes, w.subsystems, w.name) is null) then
        answer := 'stale';
        return;
    end if;
    written := gaia.write_step(the_subsystem, the_key, the_token, verb, the_name, value, time_ms, is_shared);
    answer := written.answer;
    if answer in ('stale', 'busy', 'invalid', 'repeated') then
        result := written.result;
        return;
    elsif verb in ('record', 'start', 'forget') and answer <> 'erased' then
        one.kind := 'step';
        one.state := answer;
        one.output := written.result;
    else
        select * into one from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    end if;
    -- Without the result of a wait, because nothing has checked that the principal may read a called job.
    result := case when verb = 'fail' and one.kind <> 'step' then json_build_object('state', one.state, 'kind', one.kind)
        else gaia.pulled_step(one) end;
end $$;

revoke execute on function gaia.write_pulled_step from public;
