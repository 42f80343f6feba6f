-- How the retry of a run reaches the jobs that are cancelled while it is under way.
--
-- A claim reads gaia.run_cancellation without a lock. So until the retry commits, workers go on cancelling the jobs whose messages arrive,
-- and the retry cannot see these jobs. A lock would make all claims wait for the retry's transaction, which can be an application's.
-- So the retry only marks the request as lifted, and the leader retries such jobs afterwards.
--
-- Each job is judged once. A job that the retry has left alone stays cancelled, even if the reason goes away some minutes later. For
-- example, nobody needed a child at the time of the retry, and then an operator repeats its caller.

-- Notes which of these locked jobs the retry of a run has judged, and has left alone. An indeterminate job that winds down becomes
-- cancelled when an operator decides about its step, and must then stay so too.
create or replace function gaia.note_left_alone(the_run text, subsystems text[], keys text[]) returns void
language sql as $$
    update gaia.run_cancellation set left_alone = left_alone || judged.hashes
    from (
        select array_agg(gaia.key_hash(job.subsystem, job.key)) as hashes
        from unnest(subsystems, keys) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
        where job.state in ('cancelled', 'indeterminate')) judged
    where hash = gaia.text_hash(the_run) and judged.hashes is not null
$$;

-- Lists the jobs that a lifted request has cancelled, or is still stopping, and that its retry has not judged yet.
create or replace function gaia.missed_by_retry(request gaia.run_cancellation) returns setof gaia.job
language sql stable as $$
    select job.*
    from (select * from gaia.job_family where run = request.run offset 0) family, gaia.job_by_key(family.subsystem, family.key) job
    where (job.finished_at is null or job.state = 'cancelled' and (gaia.last_error(job.errors)).code = 'cancelled')
      and coalesce(job.retried_at, '-infinity') < request.lifted_at
      and gaia.key_hash(job.subsystem, job.key) not in (select unnest(request.left_alone))
      -- A job can end long after it was cancelled, if it had to stop or wind down.
      and request.lift_seen_at >= least(
        (select requested_at from gaia.cancellation_by_key(job.subsystem, job.key)),
        case when (select ends_as = 'cancelled' from gaia.step_summary(job.subsystem, job.key)) then gaia.end_decided_at(job)
            when job.state = 'cancelled' then (gaia.last_error(job.errors)).at::timestamptz end)
      and not exists (select from gaia.cancellation_by_key(job.subsystem, job.key) where is_decision)
      -- A job that fails for good stops its children. They run again only with that job.
      and not (family.is_child and exists (
        select from gaia.job_by_key(family.parent_subsystem, family.parent_key) caller, gaia.step_summary(caller.subsystem, caller.key)
        where caller.state <> 'succeeded' and (caller.finished_at is not null and caller.state <> 'cancelled' or ends_as <> 'cancelled')))
$$;

-- Retries the jobs that the retry of a run has missed. The caller must lock `request` first. A claim that saw the cancellation can commit
-- late, so we look again with growing pauses. We delete the request after 10 minutes, if none of those jobs is still stopping.
create or replace function gaia.sweep_lifted_run(request gaia.run_cancellation) returns integer
language plpgsql set lock_timeout = '200ms' set enable_seqscan = off set jit = off as $$
declare
    missed record;
    retried integer := 0;
begin
    request.lift_seen_at := coalesce(request.lift_seen_at, clock_timestamp());
    select array_agg(subsystem order by created_at, subsystem, key) filter (where finished_at is not null) as subsystems,
        array_agg(key order by created_at, subsystem, key) filter (where finished_at is not null) as keys,
        count(*) filter (where finished_at is null) as stopping
    into missed from gaia.missed_by_retry(request);
    if missed.keys is not null then
        perform gaia.lock_for_retry(missed.subsystems, missed.keys);
        retried := gaia.run_again(missed.subsystems, missed.keys, false, '{}', 'run again with its run');
        perform gaia.note_left_alone(request.run, missed.subsystems, missed.keys);
        -- A job that has not started may have an `always` dependency on these jobs, and must wait for them.
        perform gaia.wait_again(array_agg(listed.subsystem), array_agg(listed.key))
        from (select subsystem, key from gaia.job_family where retried > 0 and run = request.run order by subsystem, key) listed, lateral (
            select from gaia.job
            where subsystem = listed.subsystem and key = listed.key and finished_at is null and not gaia.has_begun(job)
              and waits_for is distinct from 'jobs' and exists (select from gaia.dependencies_of(job.subsystem, job.key) where always)
            for no key update) released;
    end if;
    if missed.stopping = 0 and request.lift_seen_at < now() - interval '10 minutes' then
        delete from gaia.run_cancellation where hash = request.hash;
    else
        update gaia.run_cancellation
        set lift_seen_at = request.lift_seen_at, sweep_at = now() + least('1 minute', greatest('1 second', now() - request.lift_seen_at))
        where hash = request.hash;
    end if;
    return retried;
exception when lock_not_available then
    update gaia.run_cancellation set sweep_at = now() + interval '1 second' where hash = request.hash;
    return 0;
end $$;
