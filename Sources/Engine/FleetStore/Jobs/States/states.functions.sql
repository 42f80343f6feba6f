-- The states of a job, and its transitions. A job gets its first state when it is stored. After that, only the files of this folder write
-- its state. docs/reference/states.md is generated from the three tables below.
--
-- | state         | the job
-- | scheduled     | waits, and its last attempt has not failed
-- | retrying      | waits after a failed attempt
-- | queued        | can start. It is in a queue of the broker, or in the backlog
-- | running       | is claimed by a worker
-- | succeeded     | has ended with an output
-- | discarded     | has ended with a permanent error, or with no attempts left
-- | cancelled     | was stopped before it could succeed
-- | indeterminate | was interrupted, and is not safe to repeat. An operator must decide
--
-- | waits_for | the job waits until
-- | null      | the time in `not_before`
-- | jobs      | its upstream jobs have ended
-- | step      | a sleep is over, a signal comes, or a child ends. `not_before` is the first time limit of these waits
-- | resume    | its type is no longer paused
--
-- In this table, "waiting" stands for scheduled and retrying, and "ended" for the last four states.
--
-- | transition | from                     | to                  | when                                                          | written by
-- | claim      | waiting, queued, running | running, ended      | a worker takes the job, or finds that it must not run         | SQL.claimNew, gaia.claim_of
-- | complete   | running                  | any other           | the attempt ends                                              | SQL.succeed, SQL.complete
-- | unclaim    | running                  | queued              | the claim has not reached a handler                           | gaia.unclaim_jobs
-- | rescue     | running                  | queued, ended       | its worker was lost                                           | gaia.rescue
-- | queue      | waiting                  | queued              | it is due, and is published or added to the backlog           | gaia.queue_jobs
-- | hold       | waiting, queued          | waiting             | it arrives while its type is paused                           | SQL.hold
-- | hold back  | waiting, queued          | scheduled           | it must wait for other jobs                                   | gaia.hold_back
-- | end        | waiting, queued, running | ended               | it is cancelled, refused or replaced, or it expires           | gaia.end_job
-- | resolve    | indeterminate            | ended               | an operator decides that it has succeeded or failed           | gaia.end_job
-- | restart    | ended                    | queued, scheduled   | an operator or its caller runs it again                       | gaia.restart_jobs
-- | erase      | any but succeeded        | cancelled           | the only person that it was for is erased                     | gaia.cancel_erased
--
-- Unless a function says otherwise, its caller has locked the jobs.

-- Lets due jobs start. A job whose worker was lost stays 'running' until its next claim. `has_message`: the jobs were just published.
create or replace function gaia.queue_jobs(subsystems text[], keys text[], has_message boolean) returns void
language plpgsql as $$
begin
    update gaia.job
    set state = case state when 'running' then state else 'queued' end, waits_for = null, not_before = null,
        due_at = coalesce(due_at, case when claimed_at is null then not_before end),
        message_seen_at = case when has_message then now() else message_seen_at end
    from unnest(subsystems, keys) as due (subsystem, key)
    where job.subsystem = due.subsystem and job.key = due.key and job.finished_at is null;
end $$;

-- Makes a job wait for its dependencies. If it has a delay, due_at keeps the end of that. A message that is under way will be parked.
create or replace function gaia.hold_back(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.job
    set state = 'scheduled', waits_for = 'jobs', not_before = 'infinity', message_seen_at = null,
        due_at = coalesce(nullif(not_before, 'infinity'), due_at)
    where subsystem = the_subsystem and key = the_key and finished_at is null;
    -- The job of an erased person ends when it is stored. Its scheduled row must stay, to publish its result.
    if found then
        delete from gaia.scheduled_job where subsystem = the_subsystem and key = the_key;
    end if;
end $$;

-- Sets the time at which a waiting job is published. A job that waits in a step keeps that reason, because a signal can still come first.
create or replace function gaia.make_due(the_subsystem text, the_key text, due timestamptz) returns void
language plpgsql as $$
declare
    the_reason text;
begin
    update gaia.job set waits_for = case waits_for when 'step' then waits_for end, not_before = due,
        -- A job that waits for its next attempt keeps the time at which it was first due.
        due_at = case when waits_for is null and gaia.has_begun(job) then due_at else due end
    where subsystem = the_subsystem and key = the_key
    returning case when gaia.has_begun(job) then 'retry' else 'scheduled' end into the_reason;
    insert into gaia.scheduled_job (subsystem, key, due_at, reason) values (the_subsystem, the_key, due, the_reason)
    on conflict (subsystem, key) do update set due_at = due, reason = the_reason, worker = null, epoch = null;
    -- A trigger tells the leader about a job that is due now, and its poll finds later times.
    if due > now() and due < now() + interval '1 minute' then
        perform pg_notify('gaia_scheduled_job', '');
    end if;
end $$;

-- Takes back claims that no handler has seen, so their attempts do not count. Returns the jobs whose tokens still owned them. This
-- function locks the jobs itself.
create or replace function gaia.unclaim_jobs(subsystems text[], keys text[], tokens bigint[]) returns table (subsystem text, key text)
language sql as $$
    update gaia.job
    set state = 'queued', attempt = attempt - 1,
        -- If this claim has started the deadline or the age, the next one starts them again.
        deadline_at = nullif(deadline_at, claimed_at + deadline), aged_from = nullif(aged_from, claimed_at)
    from (select * from unnest(subsystems, keys, tokens) as claim (subsystem, key, token) order by subsystem, key) claim
    where job.subsystem = claim.subsystem and job.key = claim.key and job.token = claim.token and job.state = 'running'
    returning job.subsystem, job.key
$$;

-- Ends a job without a completion. The new token fences off any attempt that still runs. `error` comes from gaia.new_error or
-- gaia.error_of, and can be null for a success. With `publishes` false, the caller must publish the result.
create or replace function gaia.end_job(
    the_subsystem text, the_key text, new_state text, error jsonb, the_output text default null, publishes boolean default true)
returns void
language plpgsql as $$
begin
    update gaia.job
    set state = new_state, token = token + 1, finished_at = now(), output = the_output, waits_for = null, not_before = null,
        expires_at = null,
        -- If a delayed job is cancelled and then retried, it waits for the rest of its delay.
        due_at = coalesce(case when new_state = 'cancelled' and claimed_at is null then nullif(not_before, 'infinity') end, due_at),
        errors = case when error is null then errors else gaia.with_error(errors, jsonb_build_object('attempt', attempt) || error) end
    where subsystem = the_subsystem and key = the_key;
    if publishes then
        perform gaia.publish_now(the_subsystem, the_key);
    end if;
end $$;

-- Lets jobs that have ended run again, in this order. Their attempts, their age and their deadline start again, and they no longer expire.
-- - note: what to add to their errors, from gaia.new_error.
-- - payloads: a new payload or null for each job.
-- - repeated: the jobs that start from the beginning with a new idempotency key, as SUBSYSTEM/KEY.
create or replace function gaia.restart_jobs(
    subsystems text[], keys text[], note jsonb, payloads text[] default null, repeated text[] default '{}') returns void
language plpgsql as $$
begin
    with named as materialized (
        select given.*, stored.*, given.subsystem || '/' || given.key = any (repeated) as is_repeated
        from unnest(subsystems, keys, payloads) with ordinality as given (subsystem, key, new_payload, number), lateral (
            select ctid as row_id, case
                -- A job that has never started keeps the rest of its delay.
                when claimed_at is null and due_at > now() then due_at
                -- A job from SQL can have ended before the leader normalised its payload. It cannot be queued until then.
                when payload_hash is null and new_payload is null then now() end as wait_end
            from gaia.job where subsystem = given.subsystem and key = given.key offset 0) stored
    ), restarted as (
        update gaia.job
        set state = case when wait_end is null then 'queued' else 'scheduled' end, not_before = wait_end,
            token = token + 1, attempt = 0, crashes = 0, output = null, finished_at = null, progress = null, retried_at = now(),
            due_at = null, aged_from = null, deadline_at = null, expires_at = null, outlived = false,
            -- A job that has failed while it undid its steps goes on undoing them.
            is_undoing = is_undoing and state <> 'cancelled' and not is_repeated,
            payload = coalesce(new_payload, payload),
            payload_hash = case when payload_hash is not null or new_payload is not null
                                then sha256(convert_to(coalesce(new_payload, payload), 'UTF8')) end,
            revisions = case when new_payload is not null or is_repeated then gaia.with_revision(revisions, '{""}') else revisions end,
            -- A job that was discarded for a cycle goes to the end of its group. In its old place it would close the cycle again.
            group_position = case when errors -> -1 ->> 'code' = 'cycle' then nextval('gaia.backlog_position') else group_position end,
            errors = gaia.with_error(errors, jsonb_build_object('attempt', attempt) || note)
        from named where job.ctid = named.row_id
        returning job.subsystem, job.key, job.finished_at, nullif(wait_end, now()) as delay_end, number
    )
    -- The times are a microsecond apart, so that the leader stages the jobs in this order. An erasure may just have ended a job again.
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, coalesce(delay_end, now() - (cardinality(keys) - number) * interval '1 microsecond'),
        case when finished_at is null then 'scheduled' else 'answer' end
    from restarted
    on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = excluded.reason, worker = null, epoch = null;
end $$;

-- Cancels a job whose only person was erased. It returns the new row, and gaia.screen_job writes it.
create or replace function gaia.cancel_erased(job gaia.job) returns gaia.job
language plpgsql stable as $$
begin
    select 'cancelled', job.token + 1, null, null, coalesce(job.finished_at, now()), jsonb_build_array(
        gaia.new_error('cancelled', 'erased', 'the person that it was for is erased') || jsonb_build_object('attempt', job.attempt))
    into job.state, job.token, job.waits_for, job.not_before, job.finished_at, job.errors;
    return job;
end $$;

-- Discards the jobs whose expiry or deadline has passed, whatever they wait for. It locks them itself, and leaves those that another
-- transaction has locked to the next call. Returns how many jobs it has looked at.
create or replace function gaia.expire_jobs(jobs_max integer) returns integer
language plpgsql as $$
declare
    due constant tid[] := array(
        select ctid from gaia.job where expires_at <= now() order by expires_at limit jobs_max for no key update skip locked);
begin
    perform gaia.end_job(
        subsystem, key, 'discarded', gaia.error_of(subsystem, key, case when claimed_at is null then 'expired' else 'deadline' end, attempt, null))
    from gaia.job
    -- A worker ends the job that it runs.
    where ctid = any (due) and finished_at is null and (claimed_at is null or deadline_at <= now() and state <> 'running')
    order by subsystem, key;
    -- The others have started or ended in time, and leave the index. But an attempt that runs past its deadline may just be ending to wait.
    update gaia.job set expires_at = case when state = 'running' and deadline_at <= now() then now() + interval '10 seconds' end
    where ctid = any (due);
    return cardinality(due);
end $$;

revoke execute on function
    gaia.queue_jobs, gaia.hold_back, gaia.make_due, gaia.unclaim_jobs, gaia.end_job, gaia.restart_jobs, gaia.expire_jobs
from public;
