-- A job's list of errors.

-- Returns the newest of a job's errors. All its members are null if there is none. To decide by it, use gaia.why_ended.
create or replace function gaia.last_error(errors jsonb) returns gaia.job_error
language sql immutable as $$
    select row(
        errors -> -1 ->> 'kind', errors -> -1 ->> 'code', errors -> -1 ->> 'message', (errors -> -1 ->> 'attempt')::integer,
        errors -> -1 ->> 'worker', errors -> -1 ->> 'at', errors -> -1 ->> 'step')::gaia.job_error
$$;

-- Returns why a job has ended without success. It is 'other' if no rule depends on the reason, or if the job is in another state.
-- A handler can fail with any code. So a reason that only the ledger can find does not count if a worker has reported it.
create or replace function gaia.why_ended(state text, errors jsonb) returns gaia.end_reason
language sql immutable as $$
    select case state
        when 'discarded' then case (gaia.last_error(errors)).code
            when 'deadline' then 'deadline'::gaia.end_reason
            when 'step.undecodable' then 'undecodable-step'
            when 'step.unstorable' then 'undecodable-step'
            when 'expired' then case when (gaia.last_error(errors)).worker <> '' then 'other' else 'expired'::gaia.end_reason end
            when 'cycle' then case when (gaia.last_error(errors)).worker <> '' then 'other' else 'cycle'::gaia.end_reason end
            else 'other' end
        when 'cancelled' then case (gaia.last_error(errors)).code
            when 'not-needed' then 'not-needed'::gaia.end_reason
            when 'withdrawn' then case when (gaia.last_error(errors)).worker <> '' then 'other' else 'withdrawn'::gaia.end_reason end
            when 'erased' then 'erased'
            else 'other' end
        when 'indeterminate' then case (gaia.last_error(errors)).code
            when 'step.undecodable' then 'undecodable-step'::gaia.end_reason
            else 'other' end
        else 'other' end
$$;

-- Appends an error to a job's list of errors. A job can fail without end, for example if it is throttled every minute, and each update
-- copies the whole list. So we keep at most 50 errors: the first one and the latest 49. Only the last five keep a traceback.
create or replace function gaia.with_error(errors jsonb, error jsonb) returns jsonb
language sql immutable as $$
    select case when jsonb_array_length(errors) < 50 then errors || error else (errors - 1) || error end #- '{-6,traceback}'
$$;

-- Builds an error that does not come from a handler. gaia.end_job and gaia.restart_jobs add the attempt's number to it.
create or replace function gaia.new_error(kind text, code text, message text) returns jsonb
language sql stable as $$
    select jsonb_build_object('kind', kind, 'code', code, 'message', message, 'worker', '', 'at', gaia.time_text(now()))
$$;

-- What an error of the ledger records about its attempt. `lost_worker` is null unless that attempt has lost its worker.
create or replace function gaia.attempt_note(the_attempt integer, lost_worker bigint default null) returns jsonb
language sql stable as $$
    select jsonb_build_object('attempt', the_attempt, 'worker', coalesce((select name from gaia.worker where id = lost_worker), ''))
$$;

-- Builds the error for a job that ended, or lost its worker, without a report from its handler. `cause` is 'deadline', 'expired', or else
-- the next state of a job whose worker was lost.
create or replace function gaia.error_of(cause text) returns jsonb
language plpgsql stable as $$
begin
    return case cause
        when 'deadline' then gaia.new_error('permanent', 'deadline', 'the job did not finish before its deadline')
        when 'expired' then gaia.new_error('permanent', 'expired', 'the job expired before a worker started it')
        when 'discarded' then gaia.new_error(
            'permanent', 'poison', 'its worker was lost three times, the last time while it ran only this job')
        when 'indeterminate' then gaia.new_error(
            'unsafe', 'worker-lost', 'its worker was lost while it ran, and the job must not be repeated')
        else gaia.new_error('transient', 'worker-lost', 'its worker was lost while it ran') end;
end $$;

-- Blanks the message of an error. It also removes its traceback, and the name of its step, which a handler can build from a person's id.
create or replace function gaia.without_message(error jsonb) returns jsonb
language sql immutable as $$ select error - 'step' - 'traceback' || '{"message": "(erased)"}' $$;

create or replace function gaia.without_messages(errors jsonb) returns jsonb
language plpgsql immutable as $$
begin
    return (
        select coalesce(jsonb_agg(gaia.without_message(error) order by number), '[]')
        from jsonb_array_elements(errors) with ordinality as entry (error, number));
end $$;

-- These two return what we store of the output and the errors of a job's attempt. An erased job still runs if it is for other people too.
-- Its handler gets the payload from the broker's message, so what it writes can still name the erased person.
create or replace function gaia.screened_output(job gaia.job, output text) returns text
language sql immutable as $$ select case when job.erased and job.state = 'running' and output is not null then 'null' else output end $$;

create or replace function gaia.screened_errors(job gaia.job, errors jsonb) returns jsonb
language sql immutable as $$ select case when job.erased and job.state = 'running' then gaia.without_messages(errors) else errors end $$;
