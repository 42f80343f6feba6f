-- The states of a job, and its transitions. A job gets its first state when it is stored. After that, only this folder and Claims/States
-- write its state. docs/reference/states.md is generated from the three tables below.
--
-- | state         | the job
-- | scheduled     | waits for its first attempt, to go on after a wait, or to wind down before it ends
-- | retrying      | waits after a failed attempt
-- | queued        | can start. It is in a queue of the broker, or in the backlog
-- | running       | is claimed by a worker
-- | succeeded     | has ended with an output
-- | discarded     | has ended with a permanent error, or with no attempts left
-- | cancelled     | was stopped before it could succeed
-- | indeterminate | is not safe to repeat after an interruption, cannot undo a step, or was stopped by a deploy. An operator must decide
--
-- | waits_for | the job waits until
-- | null      | the time in `not_before`
-- | jobs      | its upstream jobs have ended
-- | step      | a sleep is over, a signal comes, or a child ends. `not_before` is the first time limit of these waits
--
-- In this table, "waiting" stands for scheduled and retrying, and "ended" for the last four states.
--
-- | transition | from                     | to                | when                                                    | written by
-- | claim      | waiting, queued, running | running, ended    | a worker takes the job, or finds that it must not run   | SQL.claimNew, gaia.claim_locked
-- | complete   | running                  | any other         | the attempt ends                                        | SQL.succeed, SQL.complete
-- | unclaim    | running                  | queued            | the claim has not reached a handler                     | gaia.unclaim_jobs
-- | rescue     | running                  | queued, ended     | its worker was lost                                     | gaia.rescue
-- | queue      | waiting                  | queued            | it is due, and is published or added to the backlog     | gaia.queue_jobs
-- | hold back  | waiting, queued          | scheduled         | it must wait for other jobs                             | gaia.hold_back
-- | end        | waiting, queued, running | ended             | it is cancelled, refused or replaced, or it expires     | gaia.store_end
-- | postpone   | any but succeeded        | scheduled         | it must wait for children or undo steps before it ends  | gaia.store_wait_to_end
-- | resolve    | indeterminate            | ended             | an operator decides that it has succeeded or failed     | gaia.store_end
-- | restart    | ended                    | queued, scheduled | it is retried, or repeated with its run                 | gaia.restart_jobs
-- | erase      | any but succeeded        | cancelled         | the only person that it was for is erased               | gaia.cancel_erased
--
-- For example, a job with a delay is stored as 'scheduled'. When it is due, the leader publishes it, and it is 'queued'. A worker claims
-- it, and it is 'running'. If that attempt fails, the job is 'retrying' until it is due again. If the next one succeeds, it is 'succeeded'.
--
-- This folder has the transitions that workers do not make. Their callers must have locked the jobs, unless a comment says otherwise.
-- The workers' statements are in states.queries.sql, the rules for claims in claims.functions.sql, and the triggers in
-- effects.functions.sql.
-- A "scheduled row" is a row of gaia.scheduled_job: it tells the leader when to publish a job.

-- Makes due jobs 'queued'. A job whose worker was lost stays 'running', so that its next claim notices the loss and handles it.
-- - has_message: true if the jobs were just published to the broker, false if they were added to the backlog.
create or replace function gaia.queue_jobs(subsystems text[], keys text[], has_message boolean) returns void
language plpgsql as $$
begin
    update gaia.job
    set state = case state when 'running' then state else 'queued' end, waits_for = null, not_before = null,
        due_at = coalesce(due_at, case when claimed_at is null then not_before end),
        message_seen_at = case when has_message then now() else message_seen_at end, is_plain = is_plain and has_message
    from unnest(subsystems, keys) as due (subsystem, key)
    where job.subsystem = due.subsystem and job.key = due.key and job.finished_at is null;
end $$;

-- Makes a job wait for its upstream jobs. If the job has a delay, due_at remembers when that delay ends. If its message is already in
-- the broker, the worker that receives it cannot claim the job: see `SQL.classify`.
create or replace function gaia.hold_back(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.job
    set state = 'scheduled', waits_for = 'jobs', not_before = 'infinity', message_seen_at = null,
        due_at = coalesce(nullif(not_before, 'infinity'), due_at)
    where subsystem = the_subsystem and key = the_key and finished_at is null;
    -- A job for an erased person has ended as soon as it is stored. Such a job keeps its scheduled row, which publishes its result.
    if found then
        delete from gaia.scheduled_job where subsystem = the_subsystem and key = the_key;
    end if;
end $$;

-- Sets the time at which the leader publishes a waiting job. If the job waited for upstream jobs, that wait ends. A job that waits in a
-- step keeps waits_for = 'step', because a signal can still wake it earlier.
create or replace function gaia.make_due(the_subsystem text, the_key text, due timestamptz) returns void
language plpgsql as $$
declare
    the_reason text;
begin
    update gaia.job
    set waits_for = case waits_for when 'step' then waits_for end, not_before = due,
        -- A job that waits for its next attempt keeps the time at which it was first due.
        due_at = case when waits_for is null and gaia.has_begun(job) then due_at else due end
    where subsystem = the_subsystem and key = the_key
    returning case when gaia.has_begun(job) then 'retry' else 'scheduled' end into the_reason;
    insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, due, the_reason)
    on conflict (subsystem, key) do update set due_at = due, reason = the_reason, worker = null, epoch = null;
    -- Tell the leader about a job that is due soon, since its next poll could be too late. For a job that is due now, a trigger does that.
    if due > now() and due < now() + interval '1 minute' then
        perform pg_notify('gaia_scheduled_job', '');
    end if;
end $$;

-- Call this for jobs that are 'queued' again, if no handler has seen the claims with these tokens. If that was a job's first claim, the
-- job has not started: it can still expire, and its next claim starts its deadline.
create or replace function gaia.forget_starts(subsystems text[], keys text[], tokens bigint[]) returns void
language plpgsql as $$
begin
    with forgotten as (
        update gaia.job set started_at = null
        from unnest(subsystems, keys, tokens) as claim (subsystem, key, token)
        where job.subsystem = claim.subsystem and job.key = claim.key and job.token = claim.token and state = 'queued'
          and started_at = claimed_at and retried_at is null
        returning job.subsystem, job.key, job.is_plain
    )
    update gaia.job_deadline timing
    -- Release 0.1.0 did not set start_by. Its jobs still have their expiry in expires_at, unless a deadline has replaced it.
    set deadline_at = null, expires_at = coalesce(start_by, case when deadline is null then expires_at end)
    where ctid = any (array(
        select (select ctid from gaia.job_deadline where key = forgotten.key and subsystem = forgotten.subsystem)
        from forgotten where not is_plain));
end $$;

-- Takes back claims that never reached a handler, so their attempts do not count. A job that no longer runs under the given token is not
-- changed. Returns the jobs that are 'queued' again. This function locks the jobs itself.
create or replace function gaia.unclaim_jobs(subsystems text[], keys text[], tokens bigint[]) returns table (subsystem text, key text)
language plpgsql as $$
#variable_conflict use_column
begin
    with freed as (
        update gaia.job
        -- A job's age and deadline count from its first claim. If we take back that claim, the next one starts them again.
        set state = 'queued', attempt = attempt - 1, aged_from = nullif(aged_from, claimed_at)
        from (select * from unnest(subsystems, keys, tokens) as claim (subsystem, key, token) order by subsystem, key) claim
        where job.subsystem = claim.subsystem and job.key = claim.key and job.token = claim.token and job.state = 'running'
        returning job.subsystem, job.key, job.token
    )
    select array_agg(subsystem), array_agg(key), array_agg(token) into subsystems, keys, tokens from freed;
    update gaia.job_deadline set deadline_at = null
    where ctid = any (array(
        select (
            select ctid from gaia.job_deadline
            where key = job.key and subsystem = job.subsystem and deadline_at = job.claimed_at + deadline)
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job where not job.is_plain));
    perform gaia.forget_starts(subsystems, keys, tokens);
    return query select * from unnest(subsystems, keys);
end $$;
