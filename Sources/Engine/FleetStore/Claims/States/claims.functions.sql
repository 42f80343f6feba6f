-- The general claim: what it writes into a stored job, and how a batch of messages gets there. If a job has lost its worker,
-- rescue.functions.sql applies first. `SQL.claimNew` is the short claim, and must write the same into a new job.
-- The last two functions are the rare parts of the general completion.
--
-- PostgreSQL sets up the whole plan of a statement for each batch, and most batches are small. So whatever few jobs need is in a PL/pgSQL
-- function or a statement of its own, which costs nothing until it runs.

-- Stores the options of the jobs that `SQL.claimNew` has just inserted, which `claimed` lists as SUBSYSTEM/KEY. It always returns true.
create or replace function gaia.attach_claimed(subsystems text[], keys text[], options text[], claimed text[]) returns boolean
language plpgsql as $$
begin
    perform gaia.attach_options(array_agg(gaia.new_job(subsystem, key, null, null, its_options::jsonb, 'running')), '{"run": true}')
    from (select unnest(subsystems), unnest(keys), unnest(options)) given (subsystem, key, its_options)
    -- With `is true`, PostgreSQL uses a hash table. A join could take quadratic time.
    where its_options is not null and (subsystem || '/' || key in (select unnest(claimed))) is true
    having count(*) > 0;
    return true;
end $$;

-- What the claim of a job must know from other tables. `obstacle` is the error that says why the job must not run, or null.
-- `deadline` is null unless it is still to start. Keep this function one stable SQL statement, so that PostgreSQL can inline it.
create or replace function gaia.terms_of_claim(job gaia.job)
returns table (
    obstacle jsonb, lowest_token bigint, deadline interval, deadline_at timestamptz, has_steps boolean, run text, revisions jsonb,
    undo_reason text)
language sql stable as $$
    select case when refusal is not null then refusal
            when undo_reason is null and coalesce(request.reason, cancel_reason) is not null
                then gaia.new_error('cancelled', 'cancelled', coalesce(request.reason, cancel_reason))
            when deadline_at <= now() then gaia.error_of('deadline')
            when expires_at <= now() and gaia.can_expire(job.claimed_at, job.started_at, deadline_at) then gaia.error_of('expired') end,
        lowest_token, case when deadline_at is null and not is_ending then deadline end, deadline_at, has_steps is true, run, revisions,
        undo_reason
    from (select) one
    left join gaia.cancellation_by_key(job.subsystem, job.key) request on true
    left join (
        select terms.*, deadline, deadline_at, expires_at,
            (select revisions from gaia.job_revision where key = job.key and subsystem = job.subsystem)
        from gaia.terms_of_start(job.subsystem, job.key) terms
        left join (select * from gaia.job_deadline where key = job.key and subsystem = job.subsystem offset 0) timed on true
        where not job.is_plain offset 0) attached on true
    offset 0
$$;

-- Decides the claim of a job that has an obstacle, or that is still 'running' under an earlier claim. If `state` is 'running', an attempt
-- starts. Otherwise the job ends in that state with `error`, because it is cancelled, is out of time, or cannot safely run again after its
-- worker was lost. is_postponed: it must wind down first. `errors` then lacks that error.
create or replace function gaia.claim_of(place tid, the_worker bigint, the_epoch integer, obstacle jsonb, has_steps boolean)
returns table (state text, error jsonb, errors jsonb, attempt integer, crashes smallint, is_postponed boolean)
language plpgsql stable rows 1 as $$
declare
    locked constant gaia.job := (select job from gaia.job where ctid = place);
    freed constant gaia.job := case when locked.state = 'running'
        then gaia.without_owner(locked, locked.worker = the_worker and locked.epoch = the_epoch) else locked end;
begin
    state := 'running';
    errors := freed.errors;
    if freed.finished_at is not null then
        state := freed.state;
        error := freed.errors -> -1;
        errors := locked.errors;
    elsif obstacle is not null then
        state := case obstacle ->> 'kind' when 'unsafe' then 'indeterminate' when 'cancelled' then 'cancelled' else 'discarded' end;
        error := obstacle || gaia.attempt_note(freed.attempt);
    end if;
    attempt := freed.attempt + (state = 'running')::integer;
    crashes := freed.crashes;
    is_postponed := has_steps and state in ('discarded', 'cancelled') and gaia.must_wait_to_end(locked, state, error);
    if error is not null and not is_postponed then
        errors := gaia.with_error(errors, error);
    end if;
    return next;
end $$;

-- A failover may have lost what the last attempts of these locked jobs have recorded. The trigger job_changed would note that too late for
-- their claims. Returns where the jobs are afterwards.
create or replace function gaia.doubt_last_attempts(places tid[]) returns tid[]
language plpgsql as $$
declare
    doubted constant gaia.job[] := array(
        select job from gaia.job where ctid = any (places) and case when state = 'running' then gaia.may_have_ended(token) else false end);
    names pg_catalog.text[];
begin
    if cardinality(doubted) = 0 then
        return places;
    end if;
    names := array(select (select subsystem || '/' || key from gaia.job where ctid = place) from unnest(places) place);
    perform gaia.doubt_attempt(job) from unnest(doubted) job;
    return array(
        select (select ctid from gaia.job where subsystem = split_part(name, '/', 1) and key = substr(name, strpos(name, '/') + 1))
        from unnest(names) name);
end $$;

-- Claims jobs that an earlier statement has locked, and has found to be claimable. Each array has one element for each job.
-- Returns the jobs that run now, and those that have ended instead. A job that must wind down before it ends is not returned.
-- - places: the ctids of the jobs. The returned `place` is the new one, and null unless the job is plain: see `SQL.succeed`.
-- - type_attempts: the type's default for the most attempts. is_any_running: one of the jobs is still 'running' under an earlier claim.
create or replace function gaia.claim_locked(
    places tid[], workers bigint[], epochs integer[], releases text[], type_attempts integer[], are_repeatable boolean[],
    are_alone boolean[], is_any_running boolean)
returns gaia.claimed_job[]
language plpgsql strict as $$
#variable_conflict use_column
declare
    claimed gaia.claimed_job[];
    is_any_postponed boolean;
    starts_deadlines boolean;
begin
    if is_any_running then
        places := gaia.doubt_last_attempts(places);
    end if;
    with decided as materialized (
        select given.*, terms.lowest_token, terms.deadline_at, terms.has_steps, terms.run, terms.revisions, terms.undo_reason,
            coalesce(claim.state, 'running') as state, claim.error, claim.errors, claim.attempt, claim.crashes,
            claim.is_postponed is true as is_postponed, case when claim.error is null then now() + deadline end as new_deadline,
            job.started_at >= coalesce(job.retried_at, '-infinity') as has_started
        from (select unnest(places), unnest(workers), unnest(epochs), unnest(releases), unnest(type_attempts), unnest(are_repeatable),
            unnest(are_alone)) given (place, worker, epoch, release, attempts_max, repeatable, alone)
        cross join lateral (select * from gaia.job where ctid = given.place offset 0) job
        cross join gaia.terms_of_claim(job) terms
        left join lateral (
            select * from gaia.claim_of(given.place, given.worker, given.epoch, obstacle, has_steps)
            where obstacle is not null or job.state = 'running' offset 0) claim on true
    ), written as (
        update gaia.job
        set state = case when is_postponed then 'queued' else decided.state end, attempt = coalesce(decided.attempt, job.attempt + 1),
            crashes = coalesce(decided.crashes, job.crashes), errors = coalesce(decided.errors, job.errors),
            finished_at = case when decided.state <> 'running' and not is_postponed then now() end,
            token = greatest(job.token + 1, (select token from gaia.current_floor), lowest_token), worker = decided.worker,
            epoch = decided.epoch, release = decided.release, repeatable = decided.repeatable, alone = decided.alone,
            attempts_max = case job.attempts_max when 0 then decided.attempts_max else job.attempts_max end,
            waits_for = null, not_before = null, message_seen_at = null, claimed_at = now(), aged_from = coalesce(aged_from, now()),
            due_at = coalesce(due_at, case when claimed_at is null then not_before end),
            -- has_started: the job has had an attempt since it was stored, or since an operator last ran it again.
            started_at = case when has_started then started_at else now() end,
            queued_at = case when has_started or retried_at is null and queued_at is not null then queued_at
                else least(greatest(created_at, retried_at, coalesce(due_at, not_before)), now()) end
        from decided where job.ctid = decided.place
        returning is_postponed, new_deadline, row(
            job.subsystem, job.key, decided.state, job.attempt, job.attempts_max, token, job.crashes, finished_at, error,
            coalesce(deadline_at, new_deadline), aged_from, gaia.first_wait(created_at, queued_at, started_at, claimed_at), headers,
            has_steps, run, revisions, undo_reason, case when is_plain then job.ctid end)::gaia.claimed_job as job
    )
    select array_agg(job), bool_or(is_postponed), count(new_deadline) > 0 into claimed, is_any_postponed, starts_deadlines from written;
    if starts_deadlines then
        update gaia.job_deadline set deadline_at = now() + deadline, expires_at = now() + deadline
        where deadline_at is null and ctid = any (array(
            select (select ctid from gaia.job_deadline where key = job.key and subsystem = job.subsystem)
            from unnest(claimed) job where job.deadline_at is not null));
    end if;
    if is_any_postponed then
        perform gaia.end_job(subsystem, key, state, error) from unnest(claimed) where state <> 'running' and finished_at is null;
        return array(select job from unnest(claimed) job where state = 'running' or finished_at is not null);
    end if;
    return claimed;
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

-- The delivery that claims a stored job can name a different reply queue than the job does. We store both queues as waiters, so that both
-- get the result, whichever delivery or attempt finishes the job. This takes the deliveries of locked jobs.
create or replace function gaia.add_both_queues(jobs gaia.new_job[]) returns void
language plpgsql as $$
declare
    added pg_catalog.record;
begin
    with replies as (
        insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
        select job.subsystem, job.key, queue, coalesce(id, job.key)
        from unnest(jobs) arrived, gaia.job_by_key(arrived.subsystem, arrived.key) job,
            lateral (values (options ->> 'reply_to', options ->> 'correlation_id'), (job.reply_to, job.correlation_id)) reply (queue, id)
        where queue is not null
        order by 1, 2, 3, 4
        on conflict do nothing
        returning subsystem, key
    )
    select array_agg(subsystem) as subsystems, array_agg(key) as keys into added from replies;
    perform gaia.attach(added.subsystems, added.keys);
end $$;

-- Stores and claims the jobs of a batch of messages: see `SQL.claim`. Each array has one element for each job, sorted by subsystem and key.
create or replace function gaia.claim_arrivals(
    the_worker bigint, the_epoch integer, jobs gaia.new_job[], type_attempts integer[], are_repeatable boolean[],
    lost_tokens bigint[], are_all_stored boolean)
returns gaia.claimed_job[]
language plpgsql strict as $$
#variable_conflict use_column
declare
    are_locked boolean[];
    new_hashes bigint[];
    ended pg_catalog.text[];
    chosen pg_catalog.record;
    claimed gaia.claimed_job[];
begin
    if are_all_stored then
        are_locked := array(
            select exists (select from gaia.job where subsystem = given.subsystem and key = given.key for no key update)
            from unnest(jobs) given);
    end if;
    -- If a job was deleted since, and we hold the lock of another, storing it would break the order of locks. The next claim stores it.
    if (true = any (are_locked)) is not true then
        select array_agg(gaia.key_hash(subsystem, key)), array_agg(subsystem || '/' || key) filter (where finished_at is not null)
        into new_hashes, ended from gaia.insert_jobs(jobs, locks_stored => true);
        if cardinality(new_hashes) = cardinality(jobs) then
            are_locked := array_fill(true, array[cardinality(jobs)]);
        else
            -- We hold these locks already, unless another transaction has stored the job since gaia.insert_jobs looked for it.
            are_locked := array(
                select exists (select from gaia.job where subsystem = given.subsystem and key = given.key for no key update skip locked)
                from unnest(jobs) given);
        end if;
    end if;
    select array_agg(place) as places, array_agg(attempts_max) as attempts_max, array_agg(repeatable) as repeatable,
        array[count(*)::integer] as size, bool_or(is_running) as is_any_running, (select release from gaia.worker where id = the_worker),
        array_agg(arrived) filter (where has_other_queue) as with_other_queue
    into chosen
    from (select unnest(are_locked), unnest(jobs), unnest(type_attempts), unnest(are_repeatable), unnest(lost_tokens))
        given (is_locked, arrived, attempts_max, repeatable, lost_token),
    lateral (
        select ctid as place, state = 'running' as is_running, (reply_to, coalesce(correlation_id, key)) is distinct from
            ((arrived).options ->> 'reply_to', coalesce((arrived).options ->> 'correlation_id', key)) as has_other_queue
        from gaia.job
        where subsystem = (arrived).subsystem and key = (arrived).key and is_locked
          -- Our epoch can have ended while we waited for a lock. Its jobs are takeable then, but gaia.claim_of would think they never ran.
          and case when state = 'running' and worker = the_worker and epoch = the_epoch then token = lost_token
            else gaia.is_takeable(job) end
          -- An erasure can have changed the payload of a job that we have just stored.
          and (gaia.has_payload(job, (arrived).payload) or erased and gaia.key_hash(subsystem, key) = any (new_hashes))
          and gaia.has_same_envelope(job, (arrived).type, (arrived).options ->> 'subject', (arrived).options -> 'headers')
          and (is_plain or (select is_allowed from gaia.can_start(job.subsystem, job.key, the_worker, the_epoch)))
        offset 0) claimable;
    claimed := gaia.claim_locked(
        chosen.places, array_fill(the_worker, chosen.size), array_fill(the_epoch, chosen.size), array_fill(chosen.release, chosen.size),
        chosen.attempts_max, chosen.repeatable, array_fill(false, chosen.size), chosen.is_any_running);
    if chosen.with_other_queue is not null then
        perform gaia.add_both_queues(chosen.with_other_queue);
    end if;
    -- A new job for an erased person has ended already.
    if ended is not null then
        claimed := claimed || array(
            select row(subsystem, key, state, attempt, attempts_max, token, crashes, finished_at, errors -> -1, null, now(), null, null,
                false, null, null, null, null)::gaia.claimed_job
            from unnest(ended) name, gaia.job_named(name));
    end if;
    return claimed;
end $$;

-- Returns the errors of a job whose attempt ends with this error, which can be null: see `SQL.complete`.
create or replace function gaia.errors_after_attempt(job gaia.job, error text) returns jsonb
language plpgsql stable as $$
begin
    if error is not null then
        job.errors := gaia.with_error(
            job.errors, error::jsonb || jsonb_build_object('at', gaia.time_text(now())) || gaia.claim_note(job.claimed_at, job.release));
    end if;
    return gaia.screened_errors(job, job.errors);
end $$;

-- Makes sure that these locked jobs go on. `SQL.complete` has just ended their attempts, and has left them unfinished.
create or replace function gaia.schedule_next_attempts(subsystems text[], keys text[]) returns void
language plpgsql strict set plan_cache_mode = force_generic_plan as $$
begin
    with settled as materialized (
        select job.subsystem, job.key, state, not_before
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
    ), next_attempts as (
        insert into gaia.scheduled_job (subsystem, key, due_at, reason)
        select subsystem, key, not_before, 'retry' from settled where state in ('retrying', 'scheduled')
        order by subsystem, key
        on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = 'retry', worker = null, epoch = null
    )
    -- A worker acknowledges the message of a long job early, and leaves a 'recheck' row in its place. If it then hands the job back, it has
    -- no message to return. So we make that row due, and the leader publishes a new message.
    update gaia.scheduled_job set due_at = now()
    where key = any (array(select key from settled where state = 'queued')) and reason = 'recheck'
      and (subsystem, key) in (select subsystem, key from settled where state = 'queued');
end $$;
