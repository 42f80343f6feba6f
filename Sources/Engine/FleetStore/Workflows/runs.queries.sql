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
-- Lists up to $2 of the oldest jobs of a run, and then up to $3 of its newest $4. Times are seconds since 1970.
-- $1 run; $5 true to take only discarded and indeterminate jobs from the newest, those that ended first
select subsystem, key, type, gaia.state_in_run(job) as state, is_cleanup, is_called, parent_subsystem || '/' || parent_key as parent, steps,
    jsonb_array_length(errors) as errors, date_part('epoch', created_at) as created,
    date_part('epoch', case when gaia.has_begun(job) then started_at end) as started, date_part('epoch', finished_at) as finished,
    (error).code as error_code, left((error).message, 500) as error_message
from (
    (select * from gaia.job where run = $1 order by created_at, subsystem, key limit $2::int8)
    union all
    (select * from (select * from gaia.job where run = $1 order by created_at desc, subsystem desc, key desc limit $4::int8) newest
        where not $5::bool or state in ('discarded', 'indeterminate') and gaia.state_in_run(newest) = state
        order by case when $5 then finished_at else created_at end, subsystem, key limit $3::int8)
) job, lateral (
    select case when job.state <> 'succeeded' and (gaia.last_error(errors)).kind <> 'retried' then gaia.last_error(errors) end as error
) latest;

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
