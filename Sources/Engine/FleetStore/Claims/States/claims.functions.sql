-- The general claim: what it writes into a stored job, and how a batch of messages gets there. If a job has lost its worker,
-- rescue.functions.sql applies first. `SQL.claimNew` is the short claim, and must write the same into a new plain job.

-- Decides the claim of a job. If `state` is 'running', an attempt starts. Otherwise the job ends in that state with `error`, because it is
-- cancelled, is out of time, or cannot safely run again after its worker was lost. `errors` are the job's errors without that one.
-- Keep this function one stable SQL statement, so that PostgreSQL can inline it.
create or replace function gaia.claim_of(job gaia.job, the_worker bigint, the_epoch integer)
returns table (
    state text, error jsonb, errors jsonb, attempt integer, crashes smallint, lowest_token bigint, deadline_at timestamptz,
    starts_deadline boolean, has_steps boolean, run text, revisions jsonb, undo_reason text)
language sql stable as $$
    select case when has_ended then (freed).state when obstacle is null then 'running'
            else case obstacle ->> 'kind' when 'unsafe' then 'indeterminate' when 'cancelled' then 'cancelled' else 'discarded' end end,
        case when has_ended then (freed).errors -> -1 when obstacle is not null then obstacle || gaia.attempt_note((freed).attempt) end,
        case when has_ended then job.errors else (freed).errors end,
        (freed).attempt + starts::integer, (freed).crashes, lowest_token,
        coalesce(deadline_at, case when starts then now() + deadline end), starts and deadline_at is null and deadline is not null,
        has_steps is true, run, revisions, undo_reason
    from (
        select
            -- If the job is still 'running' under an earlier claim, we take it away from that claim first.
            case when job.state = 'running' then gaia.without_owner(job, job.worker = the_worker and job.epoch = the_epoch)
                else job end as freed,
            -- Why the job must not run, or null.
            case when refusal is not null then refusal
                when undo_reason is null and coalesce(request.reason, cancel_reason) is not null
                    then gaia.new_error('cancelled', 'cancelled', coalesce(request.reason, cancel_reason))
                when deadline_at <= now() then gaia.error_of('deadline')
                when expires_at <= now() and gaia.can_expire(job.claimed_at, job.started_at, deadline_at)
                    then gaia.error_of('expired') end as obstacle,
            case when not is_ending then deadline end as deadline, deadline_at, lowest_token, has_steps, run, revisions, undo_reason
        from (select) one
        left join gaia.cancellation_by_key(job.subsystem, job.key) request on true
        left join (
            select terms.*, deadline, deadline_at, expires_at, revisions
            from gaia.terms_of_start(job.subsystem, job.key) terms, gaia.job_deadline_of(job.subsystem, job.key),
                gaia.job_revision_of(job.subsystem, job.key)
            where not job.is_plain offset 0) attached on true
        offset 0
    ) checked,
    lateral (select (freed).finished_at is not null as has_ended, (freed).finished_at is null and obstacle is null as starts) verdict
$$;

-- Claims jobs that an earlier statement has locked, and has found to be claimable. Each array has one element for each job.
-- Returns the jobs that run now, and those that have ended instead. A job that must wind down before it ends is not returned.
-- - places: the ctids of the jobs. The returned `place` is the new one, and null unless the job is plain: see `SQL.succeed`.
-- - type_attempts: the type's default for the most attempts.
create or replace function gaia.claim_locked(
    places tid[], workers bigint[], epochs integer[], releases text[], type_attempts integer[], are_repeatable boolean[],
    are_alone boolean[])
returns setof gaia.claimed_job
language plpgsql strict rows 10 as $$
#variable_conflict use_column
declare
    token_floor constant bigint := (select token from gaia.current_floor);
    doubted gaia.job[];
    names pg_catalog.text[];
    claimed gaia.claimed_job[];
    is_any_postponed boolean;
begin
    -- A failover may have lost what the job's last attempt has recorded. The trigger job_changed would note that too late for this claim.
    select array_agg(job) into doubted from gaia.job
    where ctid = any (places) and case when state = 'running' then gaia.may_have_ended(token) else false end;
    if doubted is not null then
        names := array(select (select subsystem || '/' || key from gaia.job where ctid = place) from unnest(places) place);
        perform gaia.doubt_attempt(job) from unnest(doubted) job;
        places := array(
            select (select ctid from gaia.job where subsystem = split_part(name, '/', 1) and key = substr(name, strpos(name, '/') + 1))
            from unnest(names) name);
    end if;
    with decided as materialized (
        select given.*, claim.*, job.subsystem, job.key, job.started_at >= coalesce(job.retried_at, '-infinity') as has_started,
            case when has_steps and claim.state in ('discarded', 'cancelled') then gaia.must_wait_to_end(job, claim.state, claim.error)
                else false end as is_postponed
        from (select unnest(places), unnest(workers), unnest(epochs), unnest(releases), unnest(type_attempts), unnest(are_repeatable),
            unnest(are_alone)) given (place, worker, epoch, release, attempts_max, repeatable, alone),
            lateral (select * from gaia.job where ctid = given.place offset 0) job, gaia.claim_of(job, given.worker, given.epoch) claim
    ), deadlines as (
        update gaia.job_deadline set deadline_at = now() + deadline, expires_at = now() + deadline
        where ctid = any (array(
            select (select ctid from gaia.job_deadline where key = decided.key and subsystem = decided.subsystem)
            from decided where starts_deadline))
    ), written as (
        update gaia.job
        set state = case when is_postponed then 'queued' else decided.state end, attempt = decided.attempt, crashes = decided.crashes,
            errors = case when is_postponed or error is null then decided.errors else gaia.with_error(decided.errors, error) end,
            finished_at = case when decided.state <> 'running' and not is_postponed then now() end,
            token = greatest(job.token + 1, token_floor, lowest_token), worker = decided.worker, epoch = decided.epoch,
            release = decided.release, repeatable = decided.repeatable, alone = decided.alone,
            attempts_max = case job.attempts_max when 0 then decided.attempts_max else job.attempts_max end,
            waits_for = null, not_before = null, message_seen_at = null, claimed_at = now(), aged_from = coalesce(aged_from, now()),
            due_at = coalesce(due_at, case when claimed_at is null then not_before end),
            -- has_started: the job has had an attempt since it was stored, or since an operator last ran it again.
            started_at = case when has_started then started_at else now() end,
            queued_at = case when has_started or retried_at is null and queued_at is not null then queued_at
                else least(greatest(created_at, retried_at, coalesce(due_at, not_before)), now()) end
        from decided where job.ctid = decided.place
        returning is_postponed, row(
            job.subsystem, job.key, decided.state, job.attempt, job.attempts_max, token, job.crashes, finished_at, error, deadline_at,
            aged_from, gaia.first_wait(created_at, queued_at, started_at, claimed_at), headers, has_steps, run, revisions, undo_reason,
            case when is_plain then job.ctid end)::gaia.claimed_job as job
    )
    select array_agg(job), bool_or(is_postponed) into claimed, is_any_postponed from written;
    if is_any_postponed then
        perform gaia.end_job(subsystem, key, state, error) from unnest(claimed) where state <> 'running' and finished_at is null;
    end if;
    return query select * from unnest(claimed) where state = 'running' or finished_at is not null;
end $$;

-- Whether this epoch can claim a job now. The function is volatile, so that it sees what was committed while its caller waited for the
-- job's lock.
create or replace function gaia.is_claimable(job gaia.job, the_worker bigint, the_epoch integer) returns boolean
language plpgsql as $$
begin
    if job.is_plain or gaia.is_takeable(job) is not true then
        return gaia.is_takeable(job);
    end if;
    return (select is_allowed from gaia.can_start(job.subsystem, job.key, the_worker, the_epoch));
end $$;

-- Stores and claims the jobs of a batch of messages: see `SQL.claim`. Each array has one element for each job.
create or replace function gaia.claim_arrivals(
    the_worker bigint, the_epoch integer, jobs gaia.new_job[], type_attempts integer[], are_repeatable boolean[], lost_tokens bigint[])
returns setof gaia.claimed_job
language plpgsql strict rows 10 as $$
#variable_conflict use_column
declare
    inserted pg_catalog.record;
    places pg_catalog.tid[];
    chosen pg_catalog.record;
begin
    select array_agg(gaia.key_hash(subsystem, key)) as hashes, array_agg(subsystem) filter (where finished_at is not null) as subsystems,
        array_agg(key) filter (where finished_at is not null) as keys
    into inserted from gaia.insert_jobs(jobs, locks_stored => true);
    -- We hold these locks already, unless another transaction has stored the job since gaia.insert_jobs looked for it.
    places := array(
        select (select ctid from gaia.job where subsystem = given.subsystem and key = given.key for no key update skip locked)
        from unnest(jobs) given);
    with claimable as materialized (
        select given.*, job.subsystem, job.key, job.reply_to, coalesce(job.correlation_id, job.key) as reply_id,
            (arrived).options ->> 'reply_to' as new_reply_to, coalesce((arrived).options ->> 'correlation_id', job.key) as new_reply_id
        from (select unnest(places), unnest(jobs), unnest(type_attempts), unnest(are_repeatable), unnest(lost_tokens))
            given (place, arrived, attempts_max, repeatable, lost_token),
            lateral (select * from gaia.job where ctid = given.place offset 0) job
        -- Our epoch can have ended while we waited for a lock. Its jobs are takeable then, but gaia.claim_of would think they had not run.
        where case when job.state = 'running' and job.worker = the_worker and job.epoch = the_epoch then job.token = lost_token
            else gaia.is_takeable(job) end
          -- An erasure can have changed the payload of a job that we have just stored.
          and (gaia.has_payload(job, (arrived).payload) or job.erased and gaia.key_hash(job.subsystem, job.key) = any (inserted.hashes))
          and gaia.has_same_envelope(job, (arrived).type, (arrived).options ->> 'subject', (arrived).options -> 'headers')
          and (job.is_plain or (select is_allowed from gaia.can_start(job.subsystem, job.key, the_worker, the_epoch)))
    ), replies as (
        -- The delivery that claims a stored job can name a different reply queue than the job does. We store both queues as waiters, so
        -- that both get the result, whichever delivery or attempt finishes the job.
        insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
        select subsystem, key, queue, id
        from claimable, lateral (values (new_reply_to, new_reply_id), (reply_to, reply_id)) reply (queue, id)
        where (new_reply_to, new_reply_id) is distinct from (reply_to, reply_id) and queue is not null
        order by subsystem, key, queue, id
        on conflict do nothing
        returning subsystem, key
    )
    select array_agg(place) as places, array_agg(attempts_max) as attempts_max, array_agg(repeatable) as repeatable,
        array[count(*)::integer] as size, array(select subsystem from replies) as subsystems, array(select key from replies) as keys
    into chosen from claimable;
    return query select * from gaia.claim_locked(
        chosen.places, array_fill(the_worker, chosen.size), array_fill(the_epoch, chosen.size),
        array_fill((select release from gaia.worker where id = the_worker), chosen.size), chosen.attempts_max, chosen.repeatable,
        array_fill(false, chosen.size));
    if chosen.keys <> '{}' then
        perform gaia.attach(chosen.subsystems, chosen.keys);
    end if;
    -- A new job for an erased person has ended already.
    if inserted.keys is not null then
        return query
        select job.subsystem, job.key, state::text, attempt, attempts_max, token, crashes, finished_at, errors -> -1, null::timestamptz,
            now(), null::bigint, null::jsonb, false, null, null::jsonb, null, null::tid
        from unnest(inserted.subsystems, inserted.keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job;
    end if;
end $$;
