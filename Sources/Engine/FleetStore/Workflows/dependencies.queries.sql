-- Jobs that wait for other jobs. The functions are in dependencies.functions.sql.

-- name: hasDependencies
-- Whether each of these jobs waits, or waited, for all of its upstream jobs.
-- $1 subsystems, $2 keys, $3 lists of upstream jobs as JSON
select gaia.has_dependencies(subsystem, key, after::jsonb)
from unnest($1::text[], $2::text[], $3::text[]) with ordinality as w (subsystem, key, after, position)
order by position;

-- name: makeWait
-- Follows `SQL.schedule` in its transaction. Lets the jobs that it has added wait for their upstream jobs. Returns the jobs that
-- were deleted again because they would close a cycle.
-- $1 subsystems, $2 keys, $3 lists of upstream jobs as JSON
with added as materialized (
    select w.* from unnest($1::text[], $2::text[], $3::text[]) as w (subsystem, key, after)
    where (select j.xmin = pg_current_xact_id()::xid from gaia.job j where j.subsystem = w.subsystem and j.key = w.key)
)
select subsystem, key from added where not gaia.make_wait(subsystem, key, after::jsonb);

-- name: withdrawDependents
-- Follows `SQL.makeWait` in its transaction. If one of these jobs was not added, it may be a conflict. So this deletes the jobs
-- that the transaction has added and that wait for it, directly or through others. Returns them.
-- $1 subsystems, $2 keys
with recursive doubtful (subsystem, key, is_added) as (
    select w.subsystem, w.key, false from unnest($1::text[], $2::text[]) as w (subsystem, key)
    where (select j.xmin = pg_current_xact_id()::xid from gaia.job j where j.subsystem = w.subsystem and j.key = w.key) is not true
    union
    select d.subsystem, d.key, true from doubtful n, lateral (
        select subsystem, key from gaia.dependency
        where upstream_subsystem || '/' || upstream_key = n.subsystem || '/' || n.key offset 0) d
    where (select j.xmin = pg_current_xact_id()::xid from gaia.job j where j.subsystem = d.subsystem and j.key = d.key)
), dependencies as (
    delete from gaia.dependency d using doubtful n where n.is_added and d.subsystem = n.subsystem and d.key = n.key
)
delete from gaia.job j using doubtful n where n.is_added and j.subsystem = n.subsystem and j.key = n.key
returning j.subsystem, j.key;

-- name: fanOut
-- $1 subsystem, $2 key and $3 token of the attempt, $4 traceparent, $5 jobs, $6 what they wait for, $7 subsystem and $8 key of the
-- job that waits for them, or null, $9 always, $10 on_failure
select gaia.fan_out($1, $2, $3, $4, $5::text::jsonb, $6::text::jsonb, $7, $8, $9, $10) as answer;

-- name: upstreamResults
-- A page of the jobs that a job has waited for, with their outputs. A dead-lettered job counts as discarded.
-- $1 subsystem, $2 key, $3 subsystem and $4 key of the first upstream job, $5 at most
select d.upstream_subsystem, d.upstream_key,
    coalesce(u.state, (select 'discarded' from gaia.dead_letter where subsystem = d.upstream_subsystem and key = d.upstream_key)),
    u.output, u.errors -> -1 ->> 'code', u.errors -> -1 ->> 'message', u.state is null
from (
    select upstream_subsystem, upstream_key from gaia.dependency
    where subsystem = $1 and key = $2 and (upstream_subsystem, upstream_key) >= ($3, $4) and not is_call
    order by upstream_subsystem, upstream_key
    limit $5::int8
) d
left join lateral (
    select state, output, errors from gaia.job where subsystem = d.upstream_subsystem and key = d.upstream_key offset 0
) u on true
order by d.upstream_subsystem, d.upstream_key;

-- name: upstreamFailures
-- The jobs before a job, however far up, that have ended without success. Cancelled ones come last. The columns are those of
-- `SQL.upstreamResults`.
-- $1 subsystem, $2 key, $3 at most
with recursive earlier (subsystem, key) as (
    select upstream_subsystem, upstream_key from gaia.dependency
    where subsystem || '/' || key = $1::text || '/' || $2::text and progress <> 'done' and not is_call
    union
    select d.* from earlier n, lateral (
        select upstream_subsystem, upstream_key from gaia.dependency
        where subsystem || '/' || key = n.subsystem || '/' || n.key and progress <> 'done' offset 0) d
)
select n.subsystem, n.key, coalesce(u.state, 'discarded'), null::text, u.errors -> -1 ->> 'code', u.errors -> -1 ->> 'message',
    u.state is null
from earlier n
left join lateral (select state, errors from gaia.job where subsystem = n.subsystem and key = n.key offset 0) u on true
where u.state in ('discarded', 'indeterminate', 'cancelled') and not gaia.is_not_needed(u.state, u.errors)
   or u.state is null and exists (select from gaia.dead_letter where subsystem = n.subsystem and key = n.key offset 0)
order by u.state is not distinct from 'cancelled', n.subsystem, n.key
limit $3::int8;

-- name: dependencyReview
-- Compares a page of open dependencies with the ledger. It only reads. Returns those that need a change ('outdated') or could be part
-- of a cycle ('unchecked'), and the last one of a full page.
-- $1 to $4 the dependency before the first, $5 the size of a page
with page as materialized (
    select d, row_number() over (order by subsystem, key, upstream_subsystem, upstream_key) = $5::int8 as is_last
    from (
        select d, subsystem, key, upstream_subsystem, upstream_key from gaia.dependency d
        where (state in ('waiting', 'blocked') or progress = 'busy')
          and (subsystem, key, upstream_subsystem, upstream_key) > ($1, $2, $3, $4)
        order by subsystem, key, upstream_subsystem, upstream_key
        limit $5::int8
    ) open
), judged as materialized (
    select (d).subsystem, (d).key, (d).upstream_subsystem, (d).upstream_key, is_last, case
        when (v.verdict, v.progress) <> ((d).state, (d).progress) or v.has_ignored then 'outdated'
        when v.can_be_cycle then 'unchecked' end as verdict
    from page, gaia.judge(d) v
)
select * from judged where verdict is not null or is_last;

-- name: dependencySettle
-- Settles outdated dependencies, job by job. After a second, the rest is left to the next pass. Returns the number of jobs that
-- have changed.
-- $1 term; one array per column: $2 subsystem, $3 key, $4 upstream subsystem, $5 upstream key
select count(*) filter (where case when position = 1 or clock_timestamp() < statement_timestamp() + interval '1 second'
    then gaia.settle_dependencies(subsystem, key, subsystems, keys, null) end) as changed
from (
    select subsystem, key, array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys,
        row_number() over (order by subsystem, key) as position
    from unnest($2::text[], $3::text[], $4::text[], $5::text[]) as v (subsystem, key, upstream_subsystem, upstream_key)
    where exists (select from gaia.leader where term = $1)
    group by subsystem, key
    order by subsystem, key
) job;

-- name: dependencyCycles
-- Checks dependencies for cycles. In a long chain each check is slow, so after 20 ms the rest is left to the next review.
-- $1 term; one array per column: $2 subsystem, $3 key, $4 upstream subsystem, $5 upstream key
select count(case when position = 1 or clock_timestamp() < statement_timestamp() + interval '20 milliseconds'
    then gaia.break_cycle(subsystem, key, upstream_subsystem, upstream_key) end)
from unnest($2::text[], $3::text[], $4::text[], $5::text[])
    with ordinality as v (subsystem, key, upstream_subsystem, upstream_key, position)
where exists (select from gaia.leader where term = $1);

-- name: relatedJobs
-- The jobs that a job waits for, or those that wait for it, in groups with some examples each. Groups that need an operator come
-- first. Besides the states of the ledger there are 'waiting' (for other jobs), 'blocked', 'dead-lettered' and 'absent'.
-- $1 subsystem, $2 key, $3 true for upstream jobs, $4 examples per group, $5 groups at most
with related as (
    select upstream_subsystem as subsystem, upstream_key as key, always, on_failure
    from gaia.dependency where $3::bool and subsystem = $1 and key = $2 and not is_call
    union all
    select subsystem, key, always, on_failure from gaia.dependency
    where not $3 and upstream_subsystem || '/' || upstream_key = $1 || '/' || $2 and not is_call
), grouped as (
    select r.subsystem, j.type, coalesce(j.state, m.state, 'absent') as state, r.always, r.on_failure, count(*) as jobs,
        to_json((array_agg(r.key))[1:$4::int4])::text as examples
    from related r
    left join lateral (
        select type, coalesce(gaia.wait_of(subsystem, key, waits_for), state) as state
        from gaia.job where subsystem = r.subsystem and key = r.key offset 0
    ) j on true
    left join lateral (
        select 'dead-lettered' as state from gaia.dead_letter
        where j.state is null and subsystem = r.subsystem and key = r.key and dropped_at is null offset 0
    ) m on true
    group by 1, 2, 3, 4, 5
)
select *, (sum(jobs) over ())::int8 as total
from grouped
order by state in ('discarded', 'indeterminate', 'dead-lettered') and not always desc, state = 'blocked' and not always desc,
    state = 'succeeded' or always and state in ('discarded', 'cancelled', 'indeterminate', 'dead-lettered'),
    state, subsystem, type, always, on_failure
limit $5::int8;

-- name: holdingUpstream
-- Follows the dependencies that block a job, or else those that keep it waiting, for 10,000 jobs at most. Returns the last job on
-- that way, and the job that waits for it.
-- $1 subsystem, $2 key, $3 true for those that block
with recursive way (subsystem, key, next_subsystem, next_key, depth) as (
    select $1::text, $2::text, null::text, null::text, 0
    union all
    select d.*, n.subsystem, n.key, n.depth + 1 from way n, lateral (
        (select upstream_subsystem, upstream_key from gaia.dependency
        where $3::bool and subsystem = n.subsystem and key = n.key and state = 'blocked' order by 1, 2 limit 1)
        union all
        (select upstream_subsystem, upstream_key from gaia.dependency
        where not $3 and subsystem || '/' || key = n.subsystem || '/' || n.key and progress = 'busy' limit 1)) d
    where n.depth < 10000
)
select subsystem, key, next_subsystem, next_key from way where depth > 0 order by depth desc limit 1;

-- name: dependents
-- $1 jobs as SUBSYSTEM/KEY
select gaia.count_downstream($1, null);
