-- Jobs that wait for other jobs. The functions are in dependencies.functions.sql.

-- name: hasDependencies
-- Whether each of these jobs waits, or waited, for all of its upstream jobs.
-- $1 subsystems, $2 keys, $3 lists of upstream jobs as JSON
select gaia.has_dependencies(subsystem, key, after::jsonb)
from unnest($1::text[], $2::text[], $3::text[]) with ordinality as given (subsystem, key, after, position)
order by position;

-- name: makeWait
-- Makes the jobs that `SQL.schedule` has just added in this transaction wait for their upstream jobs. If a job would create a cycle,
-- we delete it again and return it.
-- $1 subsystems, $2 keys, $3 lists of upstream jobs as JSON
with added as materialized (
    select * from unnest($1::text[], $2::text[], $3::text[]) as given (subsystem, key, after)
    where (select xmin = pg_current_xact_id()::xid from gaia.job where job.subsystem = given.subsystem and job.key = given.key)
)
select subsystem, key from added where not gaia.make_wait(subsystem, key, after::jsonb);

-- name: withdrawDependents
-- Runs after `SQL.makeWait`, in the same transaction. $1 and $2 are the jobs of this batch that others in the batch wait for. If we did
-- not add one of them, its key may belong to an unrelated job, which our new jobs must not wait for. So we delete and return the new jobs
-- that wait for that key, directly or through others.
-- $1 subsystems, $2 keys
with recursive doubtful (subsystem, key, is_added) as (
    select subsystem, key, false from unnest($1::text[], $2::text[]) as given (subsystem, key)
    where (select xmin = pg_current_xact_id()::xid from gaia.job where job.subsystem = given.subsystem and job.key = given.key) is not true
    union
    select dependency.subsystem, dependency.key, true
    from doubtful, gaia.dependencies_on(doubtful.subsystem || '/' || doubtful.key) dependency
    where (select xmin = pg_current_xact_id()::xid from gaia.job where job.subsystem = dependency.subsystem and job.key = dependency.key)
), dependencies as (
    delete from gaia.dependency using doubtful
    where is_added and dependency.subsystem = doubtful.subsystem and dependency.key = doubtful.key
)
delete from gaia.job using doubtful where is_added and job.subsystem = doubtful.subsystem and job.key = doubtful.key
returning job.subsystem, job.key;

-- name: fanOut
-- $1 subsystem, $2 key and $3 token of the attempt, $4 traceparent, $5 jobs, $6 what they wait for, $7 subsystem and $8 key of the
-- job that waits for them, or null, $9 always, $10 on_failure
select gaia.fan_out($1, $2, $3, $4, $5::text::jsonb, $6::text::jsonb, $7, $8, $9, $10) as answer;

-- name: upstreamResults
-- Lists a page of a job's upstream jobs, with their outputs. We report a dead-lettered job as discarded.
-- $1 subsystem, $2 key, $3 subsystem and $4 key of the first upstream job, $5 at most
select upstream_subsystem, upstream_key,
    coalesce(job.state, (select 'discarded' from gaia.dead_letter_by_key(upstream_subsystem, upstream_key))),
    job.output, (gaia.last_error(job.errors)).code, (gaia.last_error(job.errors)).message, job.state is null
from (
    select upstream_subsystem, upstream_key from gaia.dependency
    where subsystem = $1 and key = $2 and (upstream_subsystem, upstream_key) >= ($3, $4) and not is_call
    order by upstream_subsystem, upstream_key
    limit $5::int8
) page
left join gaia.job_by_key(upstream_subsystem, upstream_key) job on true
order by upstream_subsystem, upstream_key;

-- name: upstreamFailures
-- Lists the direct and indirect upstream jobs of a job that ended without success. Cancelled ones come last. The columns are those of
-- `SQL.upstreamResults`.
-- $1 subsystem, $2 key, $3 at most
with recursive earlier (subsystem, key) as (
    select upstream_subsystem, upstream_key from gaia.pending_dependencies_of($1::text || '/' || $2::text) where not is_call
    union
    select upstream_subsystem, upstream_key from earlier, gaia.pending_dependencies_of(earlier.subsystem || '/' || earlier.key)
)
select earlier.subsystem, earlier.key, coalesce(job.state, 'discarded'), null::text, (gaia.last_error(job.errors)).code,
    (gaia.last_error(job.errors)).message, job.state is null
from earlier left join gaia.job_by_key(earlier.subsystem, earlier.key) job on true
where job.state in ('discarded', 'indeterminate', 'cancelled') and not gaia.is_not_needed(job.state, job.errors)
   or job.state is null and exists (select from gaia.dead_letter_by_key(earlier.subsystem, earlier.key))
order by job.state is not distinct from 'cancelled', earlier.subsystem, earlier.key
limit $3::int8;

-- name: dependencyReview
-- Compares a page of open dependencies with the ledger, and changes nothing. Returns those that need an update ('outdated') or a check
-- for cycles ('unchecked'). If the page is full, we also return its last row, as the cursor for the next page.
-- $1 to $4 the last dependency of the previous page, $5 the size of a page
with page as materialized (
    select dependency, row_number() over (order by subsystem, key, upstream_subsystem, upstream_key) = $5::int8 as is_last
    from (
        select dependency, subsystem, key, upstream_subsystem, upstream_key from gaia.dependency
        where (state in ('waiting', 'blocked') or progress = 'busy')
          and (subsystem, key, upstream_subsystem, upstream_key) > ($1, $2, $3, $4)
        order by subsystem, key, upstream_subsystem, upstream_key
        limit $5::int8
    ) open
), judged as materialized (
    select (dependency).subsystem, (dependency).key, (dependency).upstream_subsystem, (dependency).upstream_key, is_last, case
        when (judge.verdict, judge.progress) <> ((dependency).state, (dependency).progress) or judge.has_ignored then 'outdated'
        when judge.can_be_cycle then 'unchecked' end as verdict
    from page, gaia.judge(dependency)
)
select * from judged where verdict is not null or is_last;

-- name: dependencySettle
-- Updates outdated dependencies, and releases, blocks or cancels their jobs. We stop after a second, and leave the rest to the leader's
-- next review. Returns the number of jobs that changed.
-- $1 term; one array per column: $2 subsystem, $3 key, $4 upstream subsystem, $5 upstream key
select count(*) filter (where case when position = 1 or clock_timestamp() < statement_timestamp() + interval '1 second'
    then gaia.settle_dependencies(subsystem, key, subsystems, keys, null) end) as changed
from (
    select subsystem, key, array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys,
        row_number() over (order by subsystem, key) as position
    from unnest($2::text[], $3::text[], $4::text[], $5::text[]) as given (subsystem, key, upstream_subsystem, upstream_key)
    where exists (select from gaia.leader where term = $1)
    group by subsystem, key
    order by subsystem, key
) job;

-- name: dependencyCycles
-- Checks dependencies for cycles. In a long chain each check is slow, so we stop after 20 ms and leave the rest to the next review.
-- $1 term; one array per column: $2 subsystem, $3 key, $4 upstream subsystem, $5 upstream key
select count(case when position = 1 or clock_timestamp() < statement_timestamp() + interval '20 milliseconds'
    then gaia.break_cycle(subsystem, key, upstream_subsystem, upstream_key) end)
from unnest($2::text[], $3::text[], $4::text[], $5::text[])
    with ordinality as given (subsystem, key, upstream_subsystem, upstream_key, position)
where exists (select from gaia.leader where term = $1);

-- name: relatedJobs
-- Counts a job's upstream jobs or its dependents by type and state, with some example keys. Rows that need an operator come
-- first. Besides the states of the ledger there are 'waiting' (for other jobs), 'blocked', 'dead-lettered' and 'absent'.
-- $1 subsystem, $2 key, $3 true for upstream jobs and false for dependents, $4 examples per row, $5 rows at most
with related as (
    select upstream_subsystem as subsystem, upstream_key as key, always, on_failure
    from gaia.dependency where $3::bool and subsystem = $1 and key = $2 and not is_call
    union all
    select subsystem, key, always, on_failure from gaia.dependencies_on($1 || '/' || $2) where not $3 and not is_call
), grouped as (
    select related.subsystem, job.type, coalesce(job.state, letter.state, 'absent') as state, always, on_failure, count(*) as jobs,
        to_json((array_agg(related.key))[1:$4::int4])::text as examples
    from related
    left join lateral (
        select type, coalesce(gaia.wait_of(subsystem, key, waits_for), state) as state from gaia.job_by_key(related.subsystem, related.key)
    ) job on true
    left join lateral (
        select 'dead-lettered' as state from gaia.dead_letter_by_key(related.subsystem, related.key)
        where job.state is null and dropped_at is null
    ) letter on true
    group by 1, 2, 3, 4, 5
)
select *, (sum(jobs) over ())::int8 as total
from grouped
order by state in ('discarded', 'indeterminate', 'dead-lettered') and not always desc, state = 'blocked' and not always desc,
    state = 'succeeded' or always and state in ('discarded', 'cancelled', 'indeterminate', 'dead-lettered'),
    state, subsystem, type, always, on_failure
limit $5::int8;

-- name: holdingUpstream
-- Finds the job that ultimately holds up a given job, by following its dependencies upstream for at most 10,000 jobs. Returns the job
-- furthest upstream that we reach, and in `next_*` the job that waits directly for that one.
-- $1 subsystem, $2 key, $3 true to follow blocked dependencies, false to follow those that are still in progress
with recursive way (subsystem, key, next_subsystem, next_key, depth) as (
    select $1::text, $2::text, null::text, null::text, 0
    union all
    select upstream.*, way.subsystem, way.key, way.depth + 1 from way, lateral (
        (select upstream_subsystem, upstream_key from gaia.dependency
        where $3::bool and subsystem = way.subsystem and key = way.key and state = 'blocked' order by 1, 2 limit 1)
        union all
        (select upstream_subsystem, upstream_key from gaia.dependency
        where not $3 and subsystem || '/' || key = way.subsystem || '/' || way.key and progress = 'busy' limit 1)) upstream
    where way.depth < 10000
)
select subsystem, key, next_subsystem, next_key from way where depth > 0 order by depth desc limit 1;
