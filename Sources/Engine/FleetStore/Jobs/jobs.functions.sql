-- The rules that all statements about jobs share.

-- Appends an error to a job's list of errors. A job can fail without end, for example if it is throttled every minute, and each update
-- copies the whole list. So we keep at most 50 errors: the first one and the latest 49.
create or replace function gaia.with_error(errors jsonb, error jsonb) returns jsonb
language sql immutable as $$
    select case when jsonb_array_length(errors) < 50 then errors || error else (errors - 1) || error end
$$;

-- Returns why the job's run was cancelled, or null if no cancellation applies to the job. `strict` skips the call for a job without a run.
create or replace function gaia.run_cancel_reason(the_run text, is_cleanup boolean) returns text
language plpgsql stable strict as $$
begin
    return (select reason from gaia.run_cancellation where hash = gaia.text_hash(the_run) and (includes_cleanup or not is_cleanup));
end $$;

-- Builds an error that does not come from a handler. gaia.end_job and gaia.restart_jobs add the attempt's number to it.
create or replace function gaia.new_error(kind text, code text, message text) returns jsonb
language sql stable as $$
    select jsonb_build_object('kind', kind, 'code', code, 'message', message, 'worker', '', 'at', gaia.time_text(now()))
$$;

-- Returns the name of a step that has begun and has no result, or null.
create or replace function gaia.interrupted_step(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (select min(name) from gaia.step where key = the_key and subsystem = the_subsystem and state = 'started');
end $$;

-- Builds the error for a job that ended, or lost its worker, without a report from its handler. `cause` is 'deadline', 'expired', 'step'
-- (a step that must not be repeated was interrupted), or else the job's next state.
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
                (select reason from gaia.cancellation where subsystem = the_subsystem and key = the_key),
                gaia.run_cancel_reason(the_run, false), 'cancelled')
            when 'indeterminate' then 'its worker was lost while it ran, and the job must not be repeated'
            when 'step' then format(
                'the step ''%s'' has begun, has no result, and must not be repeated', gaia.interrupted_step(the_subsystem, the_key))
            when 'discarded' then 'its worker was lost three times, the last time while it ran only this job'
            when 'deadline' then 'the job did not finish before its deadline'
            when 'expired' then 'the job expired before a worker started it'
            else 'its worker was lost while it ran' end,
        'attempt', the_attempt,
        'worker', coalesce((select name from gaia.worker where id = lost_worker), ''),
        'at', gaia.time_text(now()))
$$;

-- Whether a job can start: it is queued, it is due, or its worker was lost. A job enqueued from SQL must have been normalised first.
create or replace function gaia.is_takeable(job gaia.job) returns boolean
language sql stable as $$
    select job.payload_hash is not null and case job.state
        when 'queued' then true
        when 'running' then not gaia.epoch_lives(job.worker, job.epoch)
        else job.finished_at is null and job.not_before <= now() end
$$;

-- Whether a worker has claimed the job since it was stored. If an operator has retried the job, only claims since that retry count.
create or replace function gaia.has_begun(job gaia.job) returns boolean
language sql immutable as $$
    select job.state = 'running' or coalesce(job.claimed_at >= coalesce(job.retried_at, job.claimed_at), false)
$$;

-- Whether the ledger has this job, and the job has not reached a final state. It locks nothing.
create or replace function gaia.is_unfinished(the_subsystem text, the_key text) returns boolean
language sql stable as $$
    select exists (
        select from gaia.job
        where subsystem = the_subsystem and key = the_key and state in ('scheduled', 'queued', 'running', 'retrying'))
$$;

-- Asks the leader to publish the job now. If the job has ended, the leader publishes its result instead.
create or replace function gaia.publish_now(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, now(), case when finished_at is null then 'scheduled' else 'answer' end
    from gaia.job where subsystem = the_subsystem and key = the_key
    on conflict (subsystem, key) do update set due_at = now(), reason = excluded.reason, worker = null, epoch = null;
end $$;

-- Deletes the waiters that have got their results. We skip a locked row, because another transaction is deleting it.
create or replace function gaia.delete_waiters(subsystems text[], keys text[], queues text[], ids text[]) returns void
language plpgsql as $$
begin
    delete from gaia.waiter
    where ctid = any (array(
        select locked.* from unnest(subsystems, keys, queues, ids) as given (subsystem, key, queue, id), lateral (
            select ctid from gaia.waiter
            where (subsystem, key, reply_to, correlation_id) = (given.subsystem, given.key, given.queue, given.id)
            for update skip locked) locked));
end $$;
