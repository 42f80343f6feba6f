-- The rules that all statements about jobs share.

-- A cancelled job keeps the time of its end, even if an update clears it. A job that ends without success keeps its position in its group.
create or replace function gaia.keep_end() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    new.finished_at := coalesce(new.finished_at, old.finished_at, now());
    if new.group_name is not null then
        new.group_position := coalesce((select position from gaia.backlog where key = new.key and subsystem = new.subsystem), new.group_position);
    end if;
    return new;
end $$;
create or replace trigger job_end before update on gaia.job
for each row when (new.state in ('cancelled', 'discarded', 'indeterminate') and (new.finished_at is null or new.group_name is not null))
execute function gaia.keep_end();

-- A deadline starts when a worker first claims the job. So a delay, a pause, a backlog or an upstream job does not use it up. To
-- start it again, as a retry does, clear deadline_at.
create or replace function gaia.start_deadline() returns trigger
language plpgsql as $$
begin
    new.deadline_at := now() + new.deadline;
    new.expires_at := new.deadline_at;
    return new;
end $$;
create or replace trigger job_deadline before insert or update on gaia.job
for each row when (new.deadline is not null and new.deadline_at is null and new.state = 'running')
execute function gaia.start_deadline();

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

-- Discards the jobs whose expiry or deadline has passed, whatever they wait for. Jobs that another transaction has locked
-- are left to the next call. Returns how many jobs it has looked at.
create or replace function gaia.expire_jobs(jobs_max integer) returns integer
language plpgsql as $$
declare
    due constant tid[] := array(
        select ctid from gaia.job where expires_at <= now() order by expires_at limit jobs_max for no key update skip locked);
    subsystems text[];
    keys text[];
begin
    with expired as (
        update gaia.job j
        set state = 'discarded', token = token + 1, not_before = null, expires_at = null, finished_at = now(),
            errors = gaia.with_error(
                errors, gaia.error_of(subsystem, key, case when claimed_at is null then 'expired' else 'deadline' end, attempt, null))
        -- A worker ends the job that it runs.
        where ctid = any (due) and finished_at is null and (claimed_at is null or deadline_at <= now() and state <> 'running')
        returning subsystem, key
    )
    select array_agg(subsystem), array_agg(key) into subsystems, keys from expired;
    -- The others have started or ended in time, and leave the index. But an attempt that runs past its deadline may just be ending to wait.
    update gaia.job set expires_at = case when state = 'running' and deadline_at <= now() then now() + interval '10 seconds' end
    where ctid = any (due);
    perform gaia.publish_now(subsystem, key) from unnest(subsystems, keys) as n (subsystem, key) order by subsystem, key;
    return cardinality(due);
end $$;

revoke execute on function gaia.keep_end, gaia.start_deadline, gaia.publish_now, gaia.expire_jobs from public;
