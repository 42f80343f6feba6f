-- The steps of pull workers. The engine's steps.functions.sql has the rules. This file adds the check of the worker, and the JSON.

-- A text that changes with each progress report, and whenever a step begins or is recorded. The leader extends a claim when this text
-- changes, so a step extends its claim without a further write. A step that runs again after a retry changes only `aged_from`.
create or replace function gaia.last_report(progress jsonb, steps integer, steps_started integer, aged_from timestamptz) returns text
language sql stable as $$ select concat_ws(' ', steps, steps_started, gaia.microseconds(aged_from), progress ->> 'at') $$;

-- A job's row without its large values. PostgreSQL would read and copy those each time that the row is passed to a function.
create or replace function gaia.job_outline(the_subsystem text, the_key text) returns gaia.job
language plpgsql stable as $$
declare
    job gaia.job;
begin
    select * into job from gaia.job_by_key(the_subsystem, the_key);
    job.payload := null;
    job.errors := null;
    return job;
end $$;

-- The member `steps` of a claim. If a step has called a job that the worker cannot read, we hide the result, and show the call as
-- 'waiting'. The worker then makes the call again, and the error names the grant. If we left the step out, it would count as new.
create or replace function gaia.claimed_steps(the_subsystem text, the_key text, readable text[]) returns json
language plpgsql stable as $$
declare
    job constant gaia.job := gaia.job_outline(the_subsystem, the_key);
begin
    return (
        select json_object_agg(step.name, case when is_hidden
            then (gaia.step_document(step, job)::jsonb - '{output,error}'::text[] || '{"state": "waiting"}')::json
            else gaia.step_document(step, job) end order by step.number)
        from gaia.steps_of(the_subsystem, the_key) step, lateral (
            select case when step.child_key is not null and step.finished_at is not null
                then gaia.unreadable_type(readable, step.child_subsystem, step.child_key, step.finished_at) is not null end as is_hidden
        ) checked);
end $$;

-- Why a job runs only to undo its steps. In a function of its own, it adds nothing to the plan of a claim.
create or replace function gaia.undo_reason_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (select gaia.undo_reason(job) from gaia.job_by_key(the_subsystem, the_key) job);
end $$;

-- What the attempt of a running job has left open. A Swift worker remembers this itself. For a pull worker we read it when the attempt
-- ends, so that the rules do not depend on its client.
-- - started_step: a step that must not be repeated, and has no result. `has_started_failed`: its body has failed in this attempt.
-- - retrying_step: the first step that has failed in this attempt and has attempts left, with its error and its policy.
-- - is_waiting: null if no step has told the attempt to wait. False if it has learned since that all those waits are over.
-- - held_name: a lock or a permit that the claim has.
create or replace function gaia.open_steps(
    the_subsystem text, the_key text, out started_step text, out has_started_failed boolean, out retrying_step text,
    out retrying_error text, out retrying_failures integer, out retrying_backoff text, out is_waiting boolean, out held_name text)
language plpgsql stable as $$
declare
    job constant gaia.job := gaia.job_outline(the_subsystem, the_key);
begin
    if job.steps_started > 0 then
        select min(name), bool_or(failed_token = job.token) into started_step, has_started_failed
        from gaia.steps_of(job.subsystem, job.key) where state = 'started';
    end if;
    select name, output, failures, backoff into retrying_step, retrying_error, retrying_failures, retrying_backoff
    from gaia.retrying_step(job);
    select case when job.resumed_token = job.token then true else bool_or(not is_told and state <> 'withdrawn') end into is_waiting
    from gaia.steps_of(job.subsystem, job.key) where awaited_by = job.token;
    select min(name) into held_name from gaia.pull_hold
    where (worker, epoch, subsystem, key, token) = (job.worker, job.epoch, job.subsystem, job.key, job.token) and not is_returned;
end $$;

-- Calls gaia.write_step if the principal can act as the worker that has the claim. That check needs no lock, because a token never passes
-- to another worker. `result` is the step as JSON, unless `answer` says why nothing was written.
create or replace function gaia.write_pulled_step(
    the_principal text, scopes text[], the_worker bigint, the_epoch integer, the_subsystem text, the_key text, the_token bigint,
    verb text, the_name text, value text, time_ms bigint, is_shared boolean, options text, out answer text, out result text)
language plpgsql as $$
declare
    written record;
    stored gaia.step;
    job_now gaia.job;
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
    select * into stored from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    job_now := gaia.job_outline(the_subsystem, the_key);
    -- A group has no row until a branch is chosen. 'declare' and 'skip' can name a call, and nothing has checked that the principal may
    -- read its result.
    if stored.state is distinct from answer or verb in ('declare', 'skip') then
        result := json_build_object(
            'state', answer, 'kind', coalesce(stored.kind, case verb when 'resume' then 'all' when 'first' then 'first' else 'step' end));
    else
        result := gaia.step_document(stored, job_now);
    end if;
    -- The worker's next renewal can be seconds away. Until then, its handler would begin more steps, and could ship a cancelled order.
    select reason into cancel_reason from gaia.cancellation_by_key(the_subsystem, the_key) where not job_now.is_undoing;
    if cancel_reason is not null then
        result := left(result, -1) || ',"cancel":' || to_json(cancel_reason)::text || '}';
    end if;
end $$;
