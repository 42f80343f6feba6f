-- The steps of pull workers. The engine's steps.functions.sql has the rules. This file adds the check of the worker, and the JSON.

-- A text that changes with each progress report, and whenever a step begins or is recorded. The leader extends a claim when this text
-- changes, so a step extends its claim without a further write.
create or replace function gaia.last_report(progress jsonb, steps integer, steps_started integer) returns text
language sql immutable as $$ select steps::text || ' ' || steps_started::text || ' ' || coalesce(progress ->> 'at', '') $$;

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
        else gaia.step_document(stored, (select job from gaia.job_by_key(the_subsystem, the_key) job)) end;
end $$;
