-- Lists, shows, cancels and retries runs. The functions are in runs.functions.sql.

-- name: runsByName
-- Lists the names of runs in order. We jump from one name to the next in the index, so we need not read all jobs of each run.
-- $1 prefix, $2 the last name of the previous page, $3 at most
with recursive name (run) as (
    (select run from gaia.job where run ~>=~ $1::text and run ~>~ $2::text order by run using ~<~ limit 1)
    union all
    select next.run from name, lateral (select run from gaia.job where run ~>~ name.run order by run using ~<~ limit 1) next
    where starts_with(next.run, $1)
)
select run from name where starts_with(run, $1) limit $3::int8;

-- name: runsByStart
-- Lists runs, newest first. We read a page of jobs. A run `matches` if it has the prefix and its first job is on that page. We also return
-- the page's oldest run if it does not match, because the caller needs it as the cursor for the next page.
-- $1 prefix; $2 microseconds and $3 run of the cursor; $4 how many jobs to read
with recent as (
    select run, min(created_at) as started_at, sum(count(*)) over () = $4::int8 as has_more,
        row_number() over (order by min(created_at), run) = 1 as is_last
    from (
        select created_at, run from gaia.job
        where run <> '' and (created_at, run) < (gaia.moment($2), $3::text)
        order by created_at desc, run desc
        limit $4
    ) job
    group by run
), judged as materialized (
    select *, starts_with(run, $1::text)
        and not exists (select from gaia.job where job.run = recent.run and job.created_at < recent.started_at) as matches
    from recent
)
select run, gaia.microseconds(started_at) as microseconds, matches, has_more from judged where matches or is_last
order by started_at desc, run desc;

-- name: runSummaries
-- Counts the jobs of each run by state. A run without jobs gets one row with a null state.
-- $1 the names of the runs, $2 the most jobs to count for each run
with named as materialized (
    select run, exists (select from gaia.jobs_of_run(given.run) offset $2::int8) as is_cut,
        (select request from gaia.run_cancellation request where hash = gaia.text_hash(given.run)) as request
    from unnest($1::text[]) as given (run)
)
select run, state, jobs, finished_at, is_outlived, (request).requested_at, (request).reason, (request).includes_cleanup,
    (select created_at from gaia.job where run = named.run order by created_at limit 1) as started_at, is_cut
from named
left join lateral (
    select state, count(*) as jobs, max(finished_at) as finished_at, bool_and(outlived is true) as is_outlived
    from (
        select gaia.state_in_run(job) as state, finished_at, outlived from gaia.job
        where run = named.run order by created_at desc, subsystem desc, key desc limit $2
    ) counted
    group by state
) summary on true;

-- name: runJobs
-- Lists a page of a run's jobs. If $6 is set, it lists only the failed jobs among the run's newest $6 jobs.
-- $1 run; $2 microseconds, $3 subsystem and $4 key of the last job of the previous page; $5 at most; $6 null, or among how many jobs to
-- look for failures; $7 how many upstream jobs to name
with page as (
    (select subsystem, key from gaia.job
        where $6::int8 is null and run = $1 and (created_at, subsystem, key) > (gaia.moment($2), $3, $4)
        order by created_at, subsystem, key limit $5::int8)
    union all
    (select subsystem, key from (
            select subsystem, key, finished_at, case when state in ('discarded', 'indeterminate') then gaia.state_in_run(job) end as state
            from gaia.job where $6 is not null and run = $1 order by created_at desc, subsystem desc, key desc limit $6) counted
        where state in ('discarded', 'indeterminate') order by finished_at, subsystem, key limit $5)
)
select job.subsystem, job.key, type, gaia.state_in_run(job) as state, attempt, is_cleanup, is_called, producer, created_at, finished_at,
    gaia.microseconds(created_at) as microseconds, error ->> 'code' as error_code, left(error ->> 'message', 1000) as error_message,
    array(
        select upstream_subsystem || '/' || upstream_key from gaia.dependency
        where subsystem = job.subsystem and key = job.key and not is_call and plan_token is null
        order by upstream_subsystem, upstream_key limit $7::int8) as after
from page, gaia.job_by_key(page.subsystem, page.key) job,
    lateral (select case when job.state <> 'succeeded' and errors -> -1 ->> 'kind' <> 'retried' then errors -> -1 end as error) latest
order by created_at, job.subsystem, job.key;

-- name: cancelRun
-- $1 run, $2 reason, $3 whether it includes clean-up jobs
select * from gaia.cancel_run($1, $2, $3);

-- name: sweepRun
-- Takes the cancelled run that has waited longest for the leader, and cancels the next page of its jobs. Returns no row if none is due.
-- $1 term
with due as materialized (
    select request from gaia.run_cancellation request
    where run is not null and sweep_at <= now() and exists (select from gaia.leader where term = $1)
    order by sweep_at
    limit 1
    for update skip locked
)
select cancelled from due, gaia.sweep_run(request, false);

-- name: retryRun
-- $1 run, $2 the jobs to repeat
select * from gaia.retry_run($1, $2::text[]);

-- name: busyJobOfRun
-- Returns a job that must end before we can retry its run, or null. $1 run
select gaia.busy_job($1);
