-- Jobs that wait for other jobs. The functions are in dependencies.functions.sql.

-- name: fanOut :one
-- null: @traceparent, @next_subsystem, @next_key, @step
-- An attempt enqueues @jobs, which wait for @after. If @next_key is given, that job waits for them.
select gaia.fan_out(
    the_subsystem => @subsystem, the_key => @key, the_token => @token, the_traceparent => @traceparent,
    jobs => (select coalesce(jsonb_agg(gaia.child_document(job)), '[]') from json_array_elements(@jobs::text::json) job),
    after => @after::jsonb, next_subsystem => @next_subsystem, next_key => @next_key, is_always => @always, is_on_failure => @on_failure,
    the_step => @step);

-- name: upstreamResults :many
-- null: state, output, output_error, code, message
-- Lists a page of a job's upstream jobs, with their outputs. We report a dead-lettered job as discarded.
select upstream_subsystem as subsystem, upstream_key as key,
    coalesce(job.state, (select 'discarded' from gaia.dead_letter_by_key(upstream_subsystem, upstream_key))) as state,
    job.output, gaia.output_error(job.state, job.errors) ->> 'message' as output_error, (gaia.last_error(job.errors)).code,
    (gaia.last_error(job.errors)).message, job.state is null as is_message
from (
    select upstream_subsystem, upstream_key from gaia.dependency
    where subsystem = @subsystem and key = @key and (upstream_subsystem, upstream_key) >= (@first_subsystem, @first_key) and not is_call
    order by upstream_subsystem, upstream_key
    limit @limit::int8
) page
left join gaia.job_by_key(upstream_subsystem, upstream_key) job on true
order by upstream_subsystem, upstream_key;

-- name: upstreamFailures :many
-- returns: SQL.UpstreamResultsRow
-- null: output, output_error, code, message
-- Lists the direct and indirect upstream jobs of a job that ended without success. Cancelled ones come last.
with recursive earlier (subsystem, key) as (
    select upstream_subsystem, upstream_key from gaia.pending_dependencies_of(@subsystem::text || '/' || @key::text) where not is_call
    union
    select upstream_subsystem, upstream_key from earlier, gaia.pending_dependencies_of(earlier.subsystem || '/' || earlier.key)
)
select earlier.subsystem, earlier.key, coalesce(job.state, 'discarded') as state, null::text as output, null::text as output_error,
    (gaia.last_error(job.errors)).code, (gaia.last_error(job.errors)).message, job.state is null as is_message
from earlier left join gaia.job_by_key(earlier.subsystem, earlier.key) job on true
where job.state in ('discarded', 'indeterminate', 'cancelled') and not gaia.is_not_needed(job.state, job.errors)
   or job.state is null and exists (select from gaia.dead_letter_by_key(earlier.subsystem, earlier.key))
order by job.state is not distinct from 'cancelled', earlier.subsystem, earlier.key
limit @limit::int8;

-- name: dependencyReview :many
-- null: verdict
-- Compares a page of open dependencies with the ledger, and changes none. Returns those that need an update ('outdated') or a check
-- for cycles ('unchecked'). If the page is full, we also return its last row, as the cursor for the next page.
-- The page begins after the given dependency. Whatever the page, we also look for upstream jobs that were stored as plain despite their
-- notes: see watching.functions.sql. That needs no term, because it does no harm if a deposed leader does it too.
with missed as (
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select subsystem, key, subsystem, key from gaia.review_awaited_keys(1000)
), page as materialized (
    select dependency, row_number() over (order by subsystem, key, upstream_subsystem, upstream_key) = @limit::int8 as is_last
    from (
        select dependency, subsystem, key, upstream_subsystem, upstream_key from gaia.dependency
        where (state in ('waiting', 'blocked') or progress = 'busy')
          and (subsystem, key, upstream_subsystem, upstream_key) > (@subsystem, @key, @upstream_subsystem, @upstream_key)
        order by subsystem, key, upstream_subsystem, upstream_key
        limit @limit::int8
    ) open
), judged as materialized (
    select (dependency).subsystem, (dependency).key, (dependency).upstream_subsystem, (dependency).upstream_key, is_last, case
        when (judge.verdict, judge.progress) <> ((dependency).state, (dependency).progress) or judge.has_ignored then 'outdated'
        when judge.can_be_cycle then 'unchecked' end as verdict
    from page, gaia.judge(dependency)
)
select * from judged where verdict is not null or is_last;

-- name: dependencySettle :one
-- Updates outdated dependencies, and releases, blocks or cancels their jobs. We stop after a second, and leave the rest to the leader's
-- next review. Returns the number of jobs that changed.
select count(*) filter (where case when position = 1 or clock_timestamp() < statement_timestamp() + interval '1 second'
    then gaia.settle_dependencies(subsystem, key, subsystems, keys, null) end) as changed
from (
    select subsystem, key, array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys,
        row_number() over (order by subsystem, key) as position
    from unnest(@subsystems::text[], @keys::text[], @upstream_subsystems::text[], @upstream_keys::text[])
        as given (subsystem, key, upstream_subsystem, upstream_key)
    where exists (select from gaia.leader where term = @term)
    group by subsystem, key
    order by subsystem, key
) job;

-- name: dependencyCycles :count
-- Checks dependencies for cycles. In a long chain each check is slow, so we stop after 20 ms and leave the rest to the next review.
select count(case when position = 1 or clock_timestamp() < statement_timestamp() + interval '20 milliseconds'
    then gaia.break_cycle(subsystem, key, upstream_subsystem, upstream_key) end)
from unnest(@subsystems::text[], @keys::text[], @upstream_subsystems::text[], @upstream_keys::text[])
    with ordinality as given (subsystem, key, upstream_subsystem, upstream_key, position)
where exists (select from gaia.leader where term = @term);

-- name: relatedJobs :many
-- null: type
-- Counts a job's upstream jobs or its dependents by type and state, with some example keys. Rows that need an operator come
-- first. Besides the states of the ledger there are 'waiting' (for other jobs), 'blocked', 'dead-lettered' and 'absent'.
with related as (
    select upstream_subsystem as subsystem, upstream_key as key, always, on_failure
    from gaia.dependency where @is_upstream::bool and subsystem = @subsystem and key = @key and not is_call
    union all
    select subsystem, key, always, on_failure from gaia.dependencies_on(@subsystem || '/' || @key) where not @is_upstream and not is_call
), grouped as (
    select related.subsystem, job.type, coalesce(job.state, letter.state, 'absent') as state, always, on_failure, count(*) as jobs,
        (array_agg(related.key))[1:@examples_max::int4] as examples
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
limit @limit::int8;

-- name: holdingUpstream :optional
-- Finds the job that ultimately holds up a given job, by following its dependencies upstream for at most 10,000 jobs. Returns the job
-- furthest upstream that we reach, and in `next_*` the job that waits directly for that one.
-- With @is_blocking we follow blocked dependencies, and otherwise those that are still in progress.
with recursive way (subsystem, key, next_subsystem, next_key, depth) as (
    select @subsystem::text, @key::text, null::text, null::text, 0
    union all
    select upstream.*, way.subsystem, way.key, way.depth + 1 from way, lateral (
        (select upstream_subsystem, upstream_key from gaia.dependency
        where @is_blocking::bool and subsystem = way.subsystem and key = way.key and state = 'blocked' order by 1, 2 limit 1)
        union all
        (select upstream_subsystem, upstream_key from gaia.dependency
        where not @is_blocking and subsystem || '/' || key = way.subsystem || '/' || way.key and progress = 'busy' limit 1)) upstream
    where way.depth < 10000
)
select subsystem, key, next_subsystem, next_key from way where depth > 0 order by depth desc limit 1;

-- name: countDependents :one
-- The number of jobs that wait for one of these jobs to succeed. Each job is given as SUBSYSTEM/KEY.
select gaia.count_downstream(@jobs, null);
