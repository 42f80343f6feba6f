-- What a worker must be told about a job's steps if it cannot read the ledger, and what the process that acts for it must look up.
-- These functions lock nothing.

-- A text that changes whenever a new step of the job begins or is recorded. There is always one row.
create or replace function gaia.step_mark(the_subsystem text, the_key text) returns table (mark text)
language sql stable as $$ select steps || ' ' || steps_started from gaia.job_steps_of(the_subsystem, the_key) $$;

-- When a step has ended. There is no row if the job has no such step.
create or replace function gaia.step_end(the_subsystem text, the_key text, the_name text) returns table (finished_at timestamptz)
language sql stable as $$ select finished_at from gaia.step_by_name(the_subsystem, the_key, the_name) $$;

-- Lists a job's steps, each with its gaia.step_document. `child_key` is null unless the step has called a job.
create or replace function gaia.step_documents(the_subsystem text, the_key text)
returns table (number integer, name text, document json, child_subsystem text, child_key text, finished_at timestamptz)
language sql stable as $$
    select number, name, gaia.step_document(step, summary), child_subsystem, child_key, finished_at
    from (select summary from gaia.job_steps_of(the_subsystem, the_key) summary offset 0) recorded,
        gaia.steps_of(the_subsystem, the_key) step
$$;

-- Returns a step as JSON, after gaia.write_step has given this answer to this verb.
create or replace function gaia.written_step_document(the_subsystem text, the_key text, the_name text, verb text, answer text) returns json
language plpgsql stable as $$
declare
    stored gaia.step;
begin
    select * into stored from gaia.step where key = the_key and subsystem = the_subsystem and name = the_name;
    -- A group has no row until a branch is chosen. 'declare' and 'skip' can name a call, and nothing has checked that the worker may read
    -- its result.
    if stored.state is distinct from answer or verb in ('declare', 'skip') then
        return json_build_object(
            'state', answer, 'kind', coalesce(stored.kind, case verb when 'resume' then 'all' when 'first' then 'first' else 'step' end));
    end if;
    return (select gaia.step_document(stored, summary) from gaia.job_steps_of(the_subsystem, the_key) summary);
end $$;

-- What the attempt with this token has left open. A Swift worker remembers this itself. For a remote worker we read it when the attempt
-- ends, so that the rules do not depend on its client.
-- - started_step: a step that must not be repeated, and has no result. `has_started_failed`: its body has failed in this attempt.
-- - retrying_step: the first step that has failed in this attempt and has attempts left, with its error and its policy.
-- - is_waiting: null if no step has told the attempt to wait. False if it has learned since that all those waits are over.
create or replace function gaia.steps_left_open(
    the_subsystem text, the_key text, the_token bigint, out started_step text, out has_started_failed boolean, out retrying_step text,
    out retrying_error text, out retrying_failures integer, out retrying_backoff text, out is_waiting boolean)
language plpgsql stable as $$
declare
    summary gaia.job_steps;
    -- It gets only the columns that gaia.retrying_step needs. PostgreSQL would read and copy the payload of the whole row.
    job gaia.job;
begin
    select * into summary from gaia.job_steps_of(the_subsystem, the_key);
    if summary.steps_started > 0 then
        select min(name), bool_or(failed_token = the_token) into started_step, has_started_failed
        from gaia.steps_of(the_subsystem, the_key) where state = 'started';
    end if;
    job.subsystem := the_subsystem;
    job.key := the_key;
    job.token := the_token;
    select name, output, failures, backoff into retrying_step, retrying_error, retrying_failures, retrying_backoff
    from gaia.retrying_step(job);
    select case when summary.resumed_token = the_token then true else bool_or(not is_told and state <> 'withdrawn') end into is_waiting
    from gaia.steps_of(the_subsystem, the_key) where awaited_by = the_token;
end $$;
