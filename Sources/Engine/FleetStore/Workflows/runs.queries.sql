-- Lists, shows, cancels and retries runs. The functions are in runs.functions.sql.

-- name: runsByName
-- The names of runs, with one index lookup for each.
-- $1 prefix, $2 the name before the first, $3 at most
with recursive name (run) as (
    (select run from gaia.job where run ~>=~ $1::text and run ~>~ $2::text order by run using ~<~ limit 1)
    union all
    select j.run from name n
    cross join lateral (select run from gaia.job where run ~>~ n.run order by run using ~<~ limit 1) j
    where starts_with(j.run, $1)
)
select run from name where starts_with(run, $1) limit $3::int8;

-- name: runsByStart
-- One step of the search for the newest runs. It reads some jobs, and returns the runs that began with one of them. The last row has the
-- cursor of the next step, also if it does not match.
-- $1 prefix; $2 microseconds and $3 run of the cursor; $4 how many jobs to read
with recent as (
    select run, min(created_at) as at, sum(count(*)) over () = $4::int8 as has_more,
        row_number() over (order by min(created_at), run) = 1 as is_last
    from (
        select created_at, run from gaia.job
        where run <> '' and (created_at, run) < (gaia.moment($2), $3::text)
        order by created_at desc, run desc
        limit $4
    ) j
    group by run
), judged as materialized (
    select *, starts_with(run, $1::text)
        and not exists (select from gaia.job j where j.run = r.run and j.created_at < r.at offset 0) as matches
    from recent r
)
select run, gaia.microseconds(at) as microseconds, matches, has_more from judged where matches or is_last order by at desc, run desc;

-- name: runSummaries
-- One row for each run and state, or one without a state for a run without jobs.
-- $1 names, $2 how many jobs to count for each
select n.run, s.state, s.jobs, s.finished_at, s.is_outlived, r.requested_at, r.reason, r.includes_cleanup,
    (select created_at from gaia.job where run = n.run order by created_at limit 1) as started_at,
    n.is_cut
from (
    select run, exists (select from gaia.job j where j.run = u.run offset $2::int8) as is_cut from unnest($1::text[]) as u (run) offset 0
) n
left join lateral (select * from gaia.run_cancellation where hash = gaia.run_hash(n.run) offset 0) r on true
left join lateral (
    select state, count(*) as jobs, max(finished_at) as finished_at, bool_and(outlived is true) as is_outlived
    from (
        select gaia.state_in_run(j) as state, finished_at, outlived from gaia.job j
        where run = n.run order by created_at desc, subsystem desc, key desc limit $2
    ) counted
    group by state
) s on true;

-- name: runJobs
-- A page of the jobs of a run, or the failed ones among its newest jobs.
-- $1 run; $2 microseconds, $3 subsystem and $4 key of the job before the first; $5 at most; $6 null, or among how many jobs to look for
-- failures; $7 how many upstream jobs to name
with page as (
    (select subsystem, key from gaia.job
        where $6::int8 is null and run = $1 and (created_at, subsystem, key) > (gaia.moment($2), $3, $4)
        order by created_at, subsystem, key limit $5::int8)
    union all
    (select subsystem, key from (
            select subsystem, key, finished_at, case when state in ('discarded', 'indeterminate') then gaia.state_in_run(j) end as state
            from gaia.job j
            where $6 is not null and run = $1 order by created_at desc, subsystem desc, key desc limit $6) counted
        where state in ('discarded', 'indeterminate') order by finished_at, subsystem, key limit $5)
)
select j.*, array(
    select upstream_subsystem || '/' || upstream_key from gaia.dependency d
    where d.subsystem = j.subsystem and d.key = j.key and not d.is_call and d.plan_token is null
    order by upstream_subsystem, upstream_key limit $7::int8) as after
from page p
cross join lateral (
    select subsystem, key, type, gaia.state_in_run(j) as state, attempt, is_cleanup, is_called, producer, created_at, finished_at,
        gaia.microseconds(created_at) as microseconds, e.error ->> 'code' as error_code, left(e.error ->> 'message', 1000) as error_message
    from gaia.job j, lateral (
        select case when state <> 'succeeded' and errors -> -1 ->> 'kind' <> 'retried' then errors -> -1 end as error) e
    where subsystem = p.subsystem and key = p.key
    offset 0
) j
order by j.created_at, j.subsystem, j.key;

-- name: cancelRun
-- $1 run, $2 reason, $3 whether it includes clean-up jobs
select * from gaia.cancel_run($1, $2, $3);

-- name: sweepRun
-- One step for the request that has waited longest. No row: none is due.
-- $1 term
with due as materialized (
    select r as request from gaia.run_cancellation r
    where run is not null and sweep_at <= now() and exists (select from gaia.leader where term = $1)
    order by sweep_at
    limit 1
    for update skip locked
)
select s.cancelled from due, gaia.sweep_run(request, false) s;

-- name: retryRun
-- $1 run, $2 the jobs to repeat
select * from gaia.retry_run($1, $2::text[]);

-- name: busyJobOfRun
-- A job that must end before its run can be retried, or null. $1 run
select gaia.busy_job($1);
