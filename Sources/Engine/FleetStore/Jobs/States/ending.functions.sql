-- How a job ends without an outcome from a worker. The callers must have locked the job, unless a comment says otherwise.

-- Stores the end of a job that no worker has reported. The token rises, so a running attempt can no longer write to it. Call gaia.end_job
-- instead, unless the job becomes indeterminate or has nothing more to wait for.
-- - error: from gaia.new_error or gaia.error_of. It can be null for a success.
-- - publishes: whether we ask the leader to publish the result. If false, the caller must arrange that.
-- - drops: whether an operator discards the job, so that it needs no more attention.
create or replace function gaia.store_end(
    the_subsystem text, the_key text, new_state text, error jsonb, the_output text default null, publishes boolean default true,
    drops boolean default false)
returns void
language plpgsql as $$
begin
    if exists (select from gaia.job where subsystem = the_subsystem and key = the_key and not is_plain) then
        update gaia.job_deadline set expires_at = null where key = the_key and subsystem = the_subsystem and expires_at is not null;
        perform gaia.prepare_end(the_subsystem, the_key, new_state);
    end if;
    update gaia.job
    set state = new_state, token = token + 1, finished_at = now(), output = gaia.screened_output(job, the_output), waits_for = null,
        not_before = null, is_dropped = drops,
        -- If a job is cancelled during its delay, due_at keeps the end of that delay. So after a retry, the job waits for the rest of it.
        due_at = coalesce(case when new_state = 'cancelled' and claimed_at is null then nullif(not_before, 'infinity') end, due_at),
        errors = gaia.screened_errors(job, case when error is null then errors
            else gaia.with_error(errors, jsonb_build_object('attempt', attempt)
                || case state when 'running' then gaia.claim_note(claimed_at, release) else '{}' end || error) end)
    where subsystem = the_subsystem and key = the_key;
    if publishes then
        perform gaia.publish_now(the_subsystem, the_key);
    end if;
end $$;

-- Makes a job wait whose end is decided, because a capability must first finish something. That capability ends it with gaia.store_end.
-- - keeps_token: the job's attempt has reported this outcome, and we must recognise a repeat of its report.
create or replace function gaia.store_wait_to_end(the_subsystem text, the_key text, the_errors jsonb, the_output text, keeps_token boolean)
returns void
language plpgsql as $$
begin
    update gaia.job_deadline set deadline_at = null, expires_at = null where key = the_key and subsystem = the_subsystem;
    update gaia.job
    set state = 'scheduled', waits_for = 'step', not_before = 'infinity', finished_at = null, message_seen_at = null, is_plain = false,
        token = token + (not keeps_token)::integer, errors = gaia.screened_errors(job, the_errors),
        output = gaia.screened_output(job, the_output)
    where subsystem = the_subsystem and key = the_key;
    insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, 'infinity', 'retry')
    on conflict (subsystem, key) do update set due_at = 'infinity', reason = 'retry', worker = null, epoch = null;
    -- A request to cancel the job has done what it can. If it stayed open, a worker would interrupt the replay for it.
    update gaia.cancellation set ended_job = true
    where ctid = any (array(
        select ctid from gaia.cancellation where subsystem = the_subsystem and key = the_key and not ended_job for update skip locked));
    perform gaia.wake_later(the_subsystem, the_key);
end $$;

-- Ends a job without an outcome from a worker, as when it is cancelled. Returns false if the job must first wait for its children, or undo
-- its steps. The leader then ends it later, and publishes its result. The arguments are those of gaia.store_end.
create or replace function gaia.end_job(
    the_subsystem text, the_key text, new_state text, error jsonb, the_output text default null, publishes boolean default true,
    drops boolean default false)
returns boolean
language plpgsql as $$
declare
    locked gaia.job;
begin
    -- A running job can look plain only because a failover has lost what was attached to it.
    select * into locked from gaia.job
    where subsystem = the_subsystem and key = the_key
      and case when not is_plain then true when state = 'running' then gaia.may_have_ended(token) else false end;
    if found then
        if gaia.take_over_end(locked, new_state, error, the_output, drops) then
            return false;
        end if;
    end if;
    perform gaia.store_end(the_subsystem, the_key, new_state, error, the_output, publishes, drops);
    return true;
end $$;

-- Whether a job's `expires_at` in gaia.job_deadline is still its expiry, and not its deadline. A first claim that was taken back does not
-- change that: see gaia.forget_starts.
create or replace function gaia.can_expire(claimed_at timestamptz, started_at timestamptz, deadline_at timestamptz) returns boolean
language sql immutable as $$ select claimed_at is null or started_at is null and deadline_at is null $$;

-- Discards the jobs whose expiry or deadline has passed, whatever they wait for. This function locks the jobs itself. A job that another
-- transaction has locked is left to the next call. Returns how many jobs it has looked at.
create or replace function gaia.expire_jobs(jobs_max integer) returns integer
language plpgsql as $$
declare
    subsystems pg_catalog.text[];
    keys pg_catalog.text[];
begin
    select array_agg(subsystem), array_agg(key) into subsystems, keys
    from (
        select subsystem, key from (select * from gaia.job_deadline where expires_at <= now() order by expires_at offset 0) due
        where exists (select from gaia.job where subsystem = due.subsystem and key = due.key for no key update skip locked)
        limit jobs_max) locked;
    if keys is null then
        return 0;
    end if;
    perform gaia.end_job(job.subsystem, job.key, 'discarded', gaia.error_of(case when can_expire then 'expired' else 'deadline' end))
    from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job,
        gaia.job_deadline_of(given.subsystem, given.key) timing, gaia.can_expire(job.claimed_at, job.started_at, timing.deadline_at)
    -- A running job is left out, because its worker enforces the deadline.
    where expires_at <= now() and finished_at is null and (can_expire or deadline_at <= now() and state <> 'running')
    order by job.subsystem, job.key;
    -- Clear expires_at, so that we do not look at these jobs again. But we check again in 10 s if a job still runs past its deadline: its
    -- attempt may be about to end in a wait, and then no worker would discard it.
    update gaia.job_deadline timing
    set expires_at = case when deadline_at <= now() and (select state = 'running' from gaia.job_by_key(timing.subsystem, timing.key))
        then now() + interval '10 seconds' end
    where ctid = any (array(
        select (
            select ctid from gaia.job_deadline
            where key = given.key and subsystem = given.subsystem and expires_at + interval '0' <= now())
        from unnest(subsystems, keys) as given (subsystem, key)));
    return cardinality(keys);
end $$;
