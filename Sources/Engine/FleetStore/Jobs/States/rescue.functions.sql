-- What becomes of a job whose worker was lost.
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
declare
    interruption constant pg_catalog.jsonb := case when not job.is_plain then gaia.interruption_of(job) end;
begin
    job.state := case
        when interruption is not null then 'indeterminate'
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
        job.errors := gaia.with_error(job.errors, coalesce(interruption, gaia.error_of(job.state))
            || gaia.attempt_note(job.attempt, job.worker)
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
    places tid[];
    ended text[];
    with_steps text[];
begin
    -- A job with steps may have to wait for its children or wind down before it is discarded, so it must go through gaia.end_job.
    select array_agg(job.key) into with_steps
    from unnest(rescued) given (key), gaia.job_by_key(the_subsystem, given.key) job
    where gaia.has_recorded_work(job) and (gaia.without_owner(job, is_own => false)).state = 'discarded';
    perform gaia.end_job(the_subsystem, job.key, 'discarded', (gaia.without_owner(job, is_own => false)).errors -> -1)
    from unnest(with_steps) given (key), gaia.job_by_key(the_subsystem, given.key) job;
    places := gaia.places_of_jobs(the_subsystem, array(select unnest(rescued) except select unnest(with_steps)));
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
