-- The rules that all statements about jobs share.

-- Adds an error to a job's errors. Of more than 50 it keeps the first 49 and the last: some jobs fail without end, such as one
-- that is throttled every minute, and each update copies them all.
create or replace function gaia.with_error(errors jsonb, error jsonb) returns jsonb
language sql immutable as $$
    select case when jsonb_array_length(errors) < 50 then errors || error else (errors - 1) || error end
$$;

create or replace function gaia.run_hash(the_run text) returns bytea
language sql stable as $$ select sha256(convert_to(the_run, 'UTF8')) $$;

-- Why a job is cancelled with its run, or null. It is strict, so PostgreSQL does not call it for a job without a run.
create or replace function gaia.run_cancel_reason(the_run text, is_cleanup boolean) returns text
language plpgsql stable strict as $$
begin
    return (select reason from gaia.run_cancellation where hash = gaia.run_hash(the_run) and (includes_cleanup or not is_cleanup));
end $$;

-- An error that no attempt has reported. gaia.end_job and gaia.restart_jobs add the attempt.
create or replace function gaia.new_error(kind text, code text, message text) returns jsonb
language sql stable as $$
    select jsonb_build_object('kind', kind, 'code', code, 'message', message, 'worker', '', 'at', gaia.time_text(now()))
$$;

-- The error of a job that ended, or lost its worker, without a report from a handler. `cause` is 'deadline', 'expired', 'step' (a step
-- that must not be repeated has begun), or the job's next state.
create or replace function gaia.error_of(
    the_subsystem text, the_key text, cause text, the_attempt integer, lost_worker bigint, the_run text default null) returns jsonb
language sql stable as $$
    select jsonb_build_object(
        'kind', case cause
            when 'cancelled' then 'cancelled' when 'indeterminate' then 'unsafe' when 'step' then 'unsafe'
            when 'discarded' then 'permanent' when 'deadline' then 'permanent' when 'expired' then 'permanent' else 'transient' end,
        'code', case cause
            when 'cancelled' then 'cancelled' when 'discarded' then 'poison' when 'deadline' then 'deadline'
            when 'expired' then 'expired' when 'step' then 'step.indeterminate' else 'worker-lost' end,
        'message', case cause
            when 'cancelled' then coalesce(
                (select c.reason from gaia.cancellation c where c.subsystem = the_subsystem and c.key = the_key),
                gaia.run_cancel_reason(the_run, false), 'cancelled')
            when 'indeterminate' then
                'its worker was lost while it ran, and the job must not be repeated'
            when 'step' then (
                select format('the step ''%s'' has begun, has no result, and must not be repeated', min(s.name))
                from gaia.step s where s.key = the_key and s.subsystem = the_subsystem and s.state = 'started')
            when 'discarded' then
                'its worker was lost three times, the last time while it ran only this job'
            when 'deadline' then 'the job did not finish before its deadline'
            when 'expired' then 'the job expired before a worker started it'
            else 'its worker was lost while it ran' end,
        'attempt', the_attempt,
        'worker', coalesce((select w.name from gaia.worker w where w.id = lost_worker), ''),
        'at', gaia.time_text(now()))
$$;

-- Whether a job can start: it is queued, it is due, or its worker was lost.
create or replace function gaia.is_takeable(j gaia.job) returns boolean
language sql stable as $$
    select j.payload_hash is not null and case j.state
        when 'queued' then true
        when 'running' then not gaia.epoch_lives(j.worker, j.epoch)
        else j.finished_at is null and j.not_before <= now() end
$$;

-- Whether a worker has claimed a job since it was stored or retried.
create or replace function gaia.has_begun(j gaia.job) returns boolean
language sql immutable as $$ select j.state = 'running' or coalesce(j.claimed_at >= coalesce(j.retried_at, j.claimed_at), false) $$;

-- Whether the ledger has this job, and the job has not reached a final state. It locks nothing.
create or replace function gaia.is_unfinished(the_subsystem text, the_key text) returns boolean
language sql stable as $$
    select exists (
        select from gaia.job
        where subsystem = the_subsystem and key = the_key and state in ('scheduled', 'queued', 'running', 'retrying'))
$$;

-- Has the leader publish the job now, or its result if it has ended.
create or replace function gaia.publish_now(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, now(), case when finished_at is null then 'scheduled' else 'answer' end
    from gaia.job where subsystem = the_subsystem and key = the_key
    on conflict (subsystem, key) do update set due_at = now(), reason = excluded.reason, worker = null, epoch = null;
end $$;

revoke execute on function gaia.publish_now from public;
