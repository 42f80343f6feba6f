-- Lists, shows, cancels and retries runs. The functions are in runs.functions.sql.

-- name: runsByName :many
-- not null: run
-- Lists the names of runs in order. We jump from one name to the next in the index, so we need not read all jobs of each run.
-- @after is the last name of the previous page.
with recursive name (run) as (
    (select run from gaia.job_family where run ~>=~ @prefix::text and run ~>~ @after::text order by run using ~<~ limit 1)
    union all
    select next.run from name, lateral (select run from gaia.job_family where run ~>~ name.run order by run using ~<~ limit 1) next
    where starts_with(next.run, @prefix)
)
select run from name where starts_with(run, @prefix) limit @limit::int8;

-- name: runsByStart :many
-- not null: run
-- Lists runs, newest first. We read a page of jobs. A run `matches` if it has the prefix and its first job is on that page. We also return
-- the page's oldest run if it does not match, because the caller needs it as the cursor for the next page.
with recent as (
    select run, min(created_at) as started_at, sum(count(*)) over () = @jobs_max::int8 as has_more,
        row_number() over (order by min(created_at), run) = 1 as is_last
    from (
        select created_at, run from gaia.job_family
        where run <> '' and (created_at, run) < (gaia.moment(@cursor_microseconds), @cursor_run::text)
        order by created_at desc, run desc
        limit @jobs_max
    ) job
    group by run
), judged as materialized (
    select *, starts_with(run, @prefix::text)
        and not exists (select from gaia.job_family job where job.run = recent.run and job.created_at < recent.started_at) as matches
    from recent
)
select run, gaia.microseconds(started_at) as microseconds, matches, has_more from judged where matches or is_last
order by started_at desc, run desc;

-- name: runSummaries :many
-- null: state, jobs, finished_at, is_outlived, requested_at, reason, includes_cleanup, started_at
-- Counts the jobs of each run by state, with its dead letters. A run without jobs gets one row with a null state.
with named as materialized (
    select run, exists (select from gaia.job_family where run = given.run offset @counted_max) as is_cut,
        (select request from gaia.run_cancellation request where hash = gaia.text_hash(given.run) and lifted_at is null) as request
    from unnest(@runs::text[]) as given (run)
)
select run, state, jobs, finished_at, is_outlived, (request).requested_at, (request).reason, (request).includes_cleanup,
    (select created_at from gaia.job_family where run = named.run order by created_at limit 1) as started_at, is_cut
from named
left join lateral (
    select state, count(*) as jobs, max(finished_at) as finished_at, bool_and(outlived is true) as is_outlived
    from (
        (select shown.state, job.finished_at, member.outlived
        from (
            select subsystem, key, outlived from gaia.job_family
            where run = named.run order by created_at desc, subsystem desc, key desc limit @counted_max
        ) member, gaia.job_by_key(member.subsystem, member.key) job, gaia.shown_in_run(job) shown)
        union all
        (select gaia.letter_state_in_run(letter), at, false from gaia.dead_letters_of_run(named.run) letter limit @counted_max)
    ) counted
    group by state
) summary on true;

-- name: runJobs :many
-- null: parent, started, finished, error_code, error_message
-- Lists up to @oldest of the oldest jobs of a run, and then up to @newest of its @searched newest. Times are seconds since 1970.
-- With @only_failures, we take only discarded and indeterminate jobs from the newest, those that ended first.
select job.subsystem, job.key, type, shown.state, is_cleanup, is_called, parent_subsystem || '/' || parent_key as parent,
    (select steps from gaia.recorded_work(job.subsystem, job.key)) as steps,
    jsonb_array_length(errors) as errors, date_part('epoch', job.created_at) as created,
    date_part('epoch', case when gaia.has_begun(job) then started_at end) as started, date_part('epoch', finished_at) as finished,
    (error).code as error_code, left((error).message, 500) as error_message
from (
    (select * from gaia.job_family where run = @run order by created_at, subsystem, key limit @oldest::int8)
    union all
    (select newest.*
        from (select * from gaia.job_family where run = @run order by created_at desc, subsystem desc, key desc limit @searched) newest
        left join lateral (
            select finished_at from gaia.job_by_key(newest.subsystem, newest.key) job
            where @only_failures::bool and state in ('discarded', 'indeterminate') and gaia.state_in_run(job) = state offset 0
        ) failure on true
        where not @only_failures or failure.finished_at is not null
        order by coalesce(failure.finished_at, created_at), subsystem, key limit @newest::int8)
) member, gaia.job_by_key(member.subsystem, member.key) job, gaia.shown_in_run(job) shown, lateral (
    select case when job.state <> 'succeeded' and (gaia.last_error(errors)).kind <> 'retried' then gaia.last_error(errors) end as error
) latest;

-- name: runDeadLetters :many
-- null: type, reason
-- Lists the oldest dead letters of a run. The time is in seconds since 1970.
select subsystem, key, type, gaia.letter_state_in_run(letter) as state, reason, date_part('epoch', at) as at
from gaia.dead_letters_of_run(@run) letter order by letter.at, subsystem, key limit @at_most;

-- name: sweepRun :count
-- Takes the cancelled run that has waited longest for the leader, and cancels the next page of its jobs. Returns no row if none is due.
with due as materialized (
    select request from gaia.run_cancellation request
    where run is not null and sweep_at <= now() and lifted_at is null and exists (select from gaia.leader where term = @term)
    order by sweep_at
    limit 1
    for update skip locked
)
select cancelled from due, gaia.sweep_run(request, false);

-- name: runUpstreams :many
-- What the given jobs wait for. `place` is the position of the waiting job, counted from 0.
select subsystem, key, place from gaia.upstream_jobs(@subsystems, @keys, @each_max, @rows_max);

-- name: runCancel :one
-- returns: RunCancelAnswer
select is_known, cancelled, requested, spared, is_complete from gaia.cancel_run(@run, @reason, @includes_cleanup);
