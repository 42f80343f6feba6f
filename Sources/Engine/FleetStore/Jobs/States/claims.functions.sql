-- What a claim writes, and what becomes of a job whose worker was lost.
--
-- A claim belongs to an epoch, which is one life of a worker. If the worker dies, the leader ends that epoch, but its jobs stay 'running'.
-- The next claim of such a job sees that the epoch has ended, and applies gaia.without_owner before it takes the job.

-- Counts the workers that crashed while they ran this job, including the one that was just lost. A lost worker may only have been cut off,
-- and then comes back with a new epoch. That is no crash, so we check again for each loss in the job's errors whether its worker came back.
create or replace function gaia.crashes_of(job gaia.job) returns smallint
language sql stable as $$
    select (
        case when gaia.has_survived(job.worker, job.epoch) then 0 else 1 end
        + case when job.crashes = 0 then 0 else least(job.crashes, (
            select count(*)
            from jsonb_array_elements(job.errors) error
            where error ? 'lost' and not gaia.has_survived(
                (error -> 'lost' -> 'worker')::bigint, (error -> 'lost' -> 'epoch')::integer))) end)::smallint
$$;

-- Decides what happens to a running job whose worker was lost, and returns the changed row without storing it. Usually the job is 'queued'
-- again, and the attempt does not count. We ignore requests to cancel the job here.
-- - is_own: the worker is alive, and claims the job again because the answer to its first claim was lost. So the job has not run.
create or replace function gaia.without_owner(job gaia.job, is_own boolean) returns gaia.job
language plpgsql stable as $$
begin
    job.state := case
        -- A step that must not be repeated has begun, and has no result.
        when job.steps_started > 0 then 'indeterminate'
        -- The worker repeats its claim, so the job has not run. But it may have run if a failover or a restore has lost its completion.
        when is_own and (job.repeatable or not gaia.may_have_ended(job.token)) then 'queued'
        when not job.repeatable then 'indeterminate'
        -- The worker died while it ran nothing else, so this job is the cause.
        when job.alone and not gaia.has_survived(job.worker, job.epoch) then 'discarded'
        else 'queued' end;
    if not is_own then
        job.crashes := gaia.crashes_of(job);
    end if;
    if job.state <> 'queued' or not (is_own or gaia.has_left(job.worker, job.epoch)) then
        job.errors := gaia.with_error(job.errors, gaia.error_of(
            job.subsystem, job.key, case when job.steps_started > 0 then 'step' else job.state end, job.attempt, job.worker)
            -- Record which worker and epoch were lost, so that gaia.crashes_of can check later whether that was a crash.
            || jsonb_build_object('lost', jsonb_build_object('worker', job.worker, 'epoch', job.epoch))
            || gaia.claim_note(job.claimed_at, job.release));
    end if;
    if job.state = 'queued' then
        job.attempt := job.attempt - 1;
    else
        job.finished_at := now();
    end if;
    return job;
end $$;

-- Takes the given jobs away from their lost workers now, without waiting for the next claim: see gaia.without_owner. Then applies any
-- requests to cancel them. We skip jobs that are locked, or whose worker is alive. Returns the keys of the changed jobs. The caller must
-- make sure that those which are now 'queued' are delivered again.
create or replace function gaia.rescue(the_subsystem text, keys text[]) returns text[]
language plpgsql as $$
declare
    rescued constant text[] := array(
        select key from unnest(keys) as given (key)
        where exists (
            select from gaia.job where subsystem = the_subsystem and key = given.key and state = 'running' and gaia.is_takeable(job)
            for no key update skip locked));
    places constant tid[] := gaia.places_of_jobs(the_subsystem, rescued);
    ended text[];
begin
    with changed as (
        update gaia.job
        set (state, attempt, token, crashes, alone, finished_at, errors) = (
            select freed.state, freed.attempt, freed.token + (freed.state <> 'queued')::integer, freed.crashes, false, freed.finished_at,
                freed.errors
            from gaia.without_owner(job, is_own => false) freed)
        where ctid = any (places)
        returning key, state
    )
    select array_agg(key) into ended from changed where state <> 'queued';
    perform gaia.publish_now(the_subsystem, key) from unnest(ended) as job (key);
    perform gaia.cancel(the_subsystem, job.key, cancellation.reason, false)
    from unnest(rescued) as job (key), gaia.cancellation_by_key(the_subsystem, job.key) cancellation;
    return rescued;
end $$;

-- Tokens must rise from one job of a group to the next. So each claim of a job with a group gets a higher token than the one returned here.
create or replace function gaia.group_token(the_subsystem text) returns bigint
language plpgsql stable as $$
begin
    return (select token from gaia.backlog_clock where subsystem = the_subsystem);
end $$;

-- Returns when a message was published, or '-infinity' if `sent` is missing or implausible. `sent` is by the producer's or broker's clock.
create or replace function gaia.publish_time(sent timestamptz) returns timestamptz
language sql stable as $$
    select case when now() - sent between interval '-1 second' and interval '90 days' then least(sent, now()) else '-infinity' end
$$;

-- Returns how many microseconds a job waited for its first attempt, or null if this is a later attempt. If the job's message had no publish
-- time, we count from when the job was stored.
create or replace function gaia.first_wait(created timestamptz, queued timestamptz, started timestamptz, claimed timestamptz)
returns bigint
language sql immutable as $$
    select case when started = claimed then
        (date_part('epoch', started - case when isfinite(queued) then queued else nullif(created, started) end) * 1e6)::bigint end
$$;

-- Computes the columns that a claim writes into a stored job. Usually the job becomes 'running'. It gets a final state instead if it is
-- cancelled, is out of time, or cannot safely run again after its worker was lost.
-- Keep this function one stable SQL statement, so that PostgreSQL can inline it.
create or replace function gaia.claim_of(
    job gaia.job, the_worker bigint, the_epoch integer, lowest_token bigint, type_attempts_max integer, is_repeatable boolean)
returns table (
    state text, attempt integer, attempts_max integer, token bigint, worker bigint, epoch integer, claimed_at timestamptz,
    due_at timestamptz, not_before timestamptz, message_seen_at timestamptz, repeatable boolean, crashes smallint,
    finished_at timestamptz, errors jsonb, queued_at timestamptz, started_at timestamptz, aged_from timestamptz, deadline_at timestamptz,
    expires_at timestamptz)
language sql stable as $$
    select
        case when has_ended then (freed).state
            when obstacle = 'step' then 'indeterminate'
            when obstacle = 'cancelled' then 'cancelled'
            when obstacle in ('deadline', 'expired') then 'discarded'
            else 'running' end as state,
        (freed).attempt + starts::integer as attempt,
        case job.attempts_max when 0 then type_attempts_max else job.attempts_max end as attempts_max,
        greatest(job.token + 1, lowest_token, case when job.group_name is not null then gaia.group_token(job.subsystem) + 1 end) as token,
        the_worker, the_epoch, now() as claimed_at,
        coalesce(job.due_at, case when job.claimed_at is null then job.not_before end) as due_at,
        null::timestamptz as not_before, null::timestamptz as message_seen_at, is_repeatable, (freed).crashes,
        case when not starts then now() end as finished_at,
        case when has_ended or obstacle is null then (freed).errors
            else gaia.with_error((freed).errors, gaia.error_of(job.subsystem, job.key, obstacle, (freed).attempt, null, job.run))
            end as errors,
        case when has_started or job.retried_at is null and job.queued_at is not null then job.queued_at
            else least(greatest(job.created_at, job.retried_at, coalesce(job.due_at, job.not_before)), now()) end as queued_at,
        case when has_started then job.started_at else now() end as started_at,
        coalesce(job.aged_from, now()) as aged_from,
        coalesce(job.deadline_at, new_deadline) as deadline_at,
        coalesce(new_deadline, job.expires_at) as expires_at
    from (
        select
            -- If the job is still 'running' under an earlier claim, we take it away from that claim first.
            case when job.state = 'running' then gaia.without_owner(job, job.worker = the_worker and job.epoch = the_epoch)
                else job end as freed,
            -- Why the job must not run, or null. 'step': an earlier attempt has begun a step that must not be repeated.
            case when job.steps_started > 0 then 'step'
                when not job.is_undoing and (
                    exists (select from gaia.cancellation_by_key(job.subsystem, job.key))
                    or gaia.run_cancel_reason(job.run, job.is_cleanup) is not null) then 'cancelled'
                when job.deadline_at <= now() then 'deadline'
                when job.expires_at <= now() and job.claimed_at is null then 'expired' end as obstacle
        offset 0
    ) checked,
    lateral (select (freed).finished_at is not null as has_ended, (freed).finished_at is null and obstacle is null as starts) verdict,
    lateral (
        -- has_started: the job has had an attempt since it was stored, or since an operator last ran it again.
        select job.started_at >= coalesce(job.retried_at, '-infinity') as has_started,
            case when starts and job.deadline_at is null then now() + job.deadline end as new_deadline
    ) timing
$$;

-- Claims jobs for remote workers, which take them from the backlog. Each job whose backlog row is 'taken' is claimed for the epoch in that
-- row. Returns the keys of the jobs that now run in those epochs, in the given order. Repeating the call changes nothing.
-- The other jobs have ended, cannot start, or are locked. The caller must hand back or remove their backlog rows.
-- - attempts_max: the default if neither the job nor its row in gaia.job_type has one.
-- - repeatable: false if no job of the subsystem can be repeated.
create or replace function gaia.claim_taken(
    the_subsystem text, keys text[], attempts_max integer default 10, repeatable boolean default true) returns text[]
language plpgsql as $$
#variable_conflict use_column
declare
    lowest_token constant bigint := gaia.token_floor();
    running text[];
begin
    with taken as materialized (
        select given.number, given.key, entry.worker, entry.epoch, entry.type, entry.must_run_alone
        from unnest(keys) with ordinality as given (key, number), gaia.backlog_by_key(the_subsystem, given.key) entry
        where entry.state = 'taken'
    ), owners as materialized (
        select distinct worker, epoch from taken
    ), locked as materialized (
        select taken.*, stored.*,
            coalesce((select attempts_max from gaia.job_type where name = taken.type), claim_taken.attempts_max, 10) as attempts_max,
            claim_taken.repeatable is not false
                and (select repeatable from gaia.job_type where name = taken.type) is not false as repeatable
        from taken, lateral (
            select ctid as row_id, state = 'running' and worker = taken.worker and epoch = taken.epoch as is_own
            from gaia.job
            where subsystem = the_subsystem and key = taken.key
              and (gaia.is_takeable(job) or state = 'running' and worker = taken.worker and epoch = taken.epoch)
            for no key update skip locked) stored
        where (taken.worker, taken.epoch) not in (select * from owners where not gaia.epoch_lives(owners.worker, owners.epoch))
    ), claimed as (
        update gaia.job
        set (state, attempt, attempts_max, token, worker, epoch, claimed_at, due_at, not_before, message_seen_at, repeatable, crashes,
            finished_at, errors, queued_at, started_at, aged_from, deadline_at, expires_at) = (
                select * from gaia.claim_of(
                    job, locked.worker, locked.epoch, lowest_token, locked.attempts_max, locked.repeatable)),
            alone = locked.must_run_alone, waits_for = null, release = (select release from gaia.worker where id = locked.worker)
        from locked
        where job.ctid = locked.row_id and not locked.is_own
        returning locked.number, job.key, job.state
    )
    select array_agg(key order by number) into running
    from (select number, key from claimed where state = 'running' union all select number, key from locked where is_own) owned;
    return coalesce(running, '{}');
end $$;
