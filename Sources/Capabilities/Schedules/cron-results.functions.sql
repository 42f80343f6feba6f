-- How the runs of schedules have gone: see gaia.cron_result.

-- Works out the state of a schedule's run from its jobs, and returns `result` updated. The job with the worst state decides: the run has
-- failed as soon as one job needs an operator. If all its jobs are deleted, `check_at` becomes null.
create or replace function gaia.judge_cron_run(result gaia.cron_result) returns gaia.cron_result
language plpgsql stable as $$
declare
    jobs_max constant integer := 100000;
    failed constant text[] := '{discarded, indeterminate, blocked}';
    -- The current state of the job that made the run count as failed or cancelled at the last check.
    cause constant text := (
        select gaia.state_in_run(job) from gaia.job_by_key(result.subsystem, result.key) job
        where (select run from gaia.job_family_of(result.subsystem, result.key)) = result.run);
    worst record;
begin
    if cause = any (failed) and result.state = 'failed'
        and (cause <> 'discarded' or (select not is_dropped from gaia.job_by_key(result.subsystem, result.key))) then
        result.is_given_up := false;
        return result;
    end if;
    select subsystem, key, count(*) over () as jobs, is_given_up,
        case when shown = any (failed) then 1 when finished_at is null then 2 when shown = 'cancelled' then 3 else 4 end as rank,
        case when shown = 'blocked' then shown when shown <> 'succeeded' then (gaia.last_error(errors)).code end as code
    into worst
    from (
        select job.*, case when state = 'succeeded' then state else gaia.state_in_run(job) end as shown, is_dropped as is_given_up
        from (select subsystem, key from gaia.job_family where run = result.run order by created_at desc limit jobs_max) member,
            gaia.job_by_key(member.subsystem, member.key) job
        -- Without this, PostgreSQL would work out `shown` again for each use.
        offset 0
    ) latest
    order by rank, is_given_up, created_at limit 1;
    if not found then
        result.check_at := null;
        result.state := case result.state when 'running' then 'unknown' else result.state end;
    -- If retention has deleted the job that made the run failed or cancelled, the remaining jobs could make the run look successful.
    -- So in that case we keep the run's state, unless another job has failed.
    elsif result.key is null or cause is not null or worst.rank = 1 then
        result.state := case worst.rank when 1 then 'failed' when 2 then 'running' when 3 then 'cancelled'
            else case when worst.jobs < jobs_max then 'succeeded' else 'unknown' end end;
        result.subsystem := case when worst.rank in (1, 3) then worst.subsystem end;
        result.key := case when worst.rank in (1, 3) then worst.key end;
        result.code := case when worst.rank in (1, 3) then worst.code end;
        result.is_given_up := worst.is_given_up;
    end if;
    return result;
end $$;

-- Updates the states of the runs in gaia.cron_result that are due for a check. We stop after about 100 ms, so that no tick is late.
-- No state is final: a run's job can still be in the broker, or be retried. So we check a run at growing intervals until its jobs are gone.
create or replace function gaia.judge_cron_runs(the_term bigint) returns integer
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    result gaia.cron_result;
    began timestamptz;
    judged integer := 0;
begin
    for result in
        select * from gaia.cron_result
        where check_at <= now() and exists (select from gaia.leader where term = the_term)
        order by check_at limit 500
        for no key update skip locked
    loop
        began := clock_timestamp();
        exit when judged > 0 and began > statement_timestamp() + interval '100 milliseconds';
        result := gaia.judge_cron_run(result);
        update gaia.cron_result
        set state = result.state, subsystem = result.subsystem, key = result.key, code = result.code,
            is_given_up = result.is_given_up, checked_at = now(),
            check_at = case when result.check_at is not null then now() + greatest(
                '1 second', (clock_timestamp() - began) * 50,
                least((now() - at) / 10, case when result.state in ('running', 'failed') then interval '30 seconds' else '1 hour' end)) end
        where run = result.run;
        -- A schedule keeps rows for its latest 50 runs that have ended.
        delete from gaia.cron_result where run = any (array(
            select run from gaia.cron_result where run = any (array(
                select run from gaia.cron_result where name = result.name and state <> 'running' order by at desc offset 50))
            for update skip locked));
        judged := judged + 1;
    end loop;
    return judged;
end $$;
