-- The steps of pull workers. steps.functions.sql has the rules. This file adds the checks of the worker and of what it may read.

-- A text that changes with each progress report, and whenever a step begins or is recorded. The leader extends a claim when this text
-- changes, so a step extends its claim without a further write. A step that runs again after a retry changes only `aged_from`.
-- - mark: the job's gaia.step_mark.
create or replace function gaia.last_report(progress jsonb, mark text, aged_from timestamptz) returns text
language sql stable as $$ select concat_ws(' ', mark, gaia.microseconds(aged_from), progress ->> 'at') $$;

-- The member `steps` of a claim. If a step has called a job that the worker cannot read, we hide the result, and show the call as
-- 'waiting'. The worker then makes the call again, and the error names the grant. If we left the step out, it would count as new.
create or replace function gaia.claimed_steps(the_subsystem text, the_key text, readable text[]) returns json
language plpgsql stable as $$
begin
    return (
        select json_object_agg(step.name, case when is_hidden
            then (document::jsonb - '{output,error}'::text[] || '{"state": "waiting"}')::json else document end order by step.number)
        from gaia.step_documents(the_subsystem, the_key) step, lateral (
            select case when step.child_key is not null and step.finished_at is not null
                then gaia.unreadable_type(readable, step.child_subsystem, step.child_key, step.finished_at) is not null end as is_hidden
        ) checked);
end $$;

-- Calls gaia.write_step if the principal can act as the worker that has the claim. That check needs no lock, because a token never passes
-- to another worker. `result` is the step as JSON, unless `answer` says why nothing was written.
create or replace function gaia.write_pulled_step(
    the_principal text, scopes text[], the_worker bigint, the_epoch integer, the_subsystem text, the_key text, the_token bigint,
    verb text, the_name text, value text, time_ms bigint, is_shared boolean, options text, out answer text, out result text)
language plpgsql as $$
declare
    written record;
    cancel_reason text;
begin
    if not exists (
        select from gaia.owned_worker(the_principal, the_worker) caller, gaia.job_by_key(the_subsystem, the_key) job
        where (caller.epoch, job.token, job.worker, job.epoch) = (the_epoch, the_token, the_worker, the_epoch)
          and caller.state <> 'gone' and gaia.missing_work_grant(scopes, caller.subsystems, caller.name) is null) then
        answer := 'stale';
        return;
    end if;
    written := gaia.write_step(the_subsystem, the_key, the_token, verb, the_name, value, time_ms, is_shared, options);
    answer := written.answer;
    if answer in ('stale', 'busy', 'invalid', 'repeated') then
        result := written.result;
        return;
    end if;
    result := gaia.written_step_document(the_subsystem, the_key, the_name, verb, answer);
    -- The worker's next renewal can be seconds away. Until then, its handler would begin more steps, and could ship a cancelled order.
    select reason into cancel_reason from gaia.interrupting_cancellation(the_subsystem, the_key);
    if cancel_reason is not null then
        result := left(result, -1) || ',"cancel":' || to_json(cancel_reason)::text || '}';
    end if;
end $$;
