-- The views with which tests read the ledger. They are installed after fixtures.sql, in its schema.

-- A job's row together with its rows in the tables of the capabilities. A job without such a row has that table's defaults.
create or replace view fixture.job with (security_invoker) as
select job.*, deadline, deadline_at, expires_at, start_by, revisions, keeps_key is true as keeps_key, people,
    coalesce(priority, 0) as priority, group_name, group_skips is true as group_skips, group_position, debounce, debounce_max, replaced_by,
    run, is_cleanup is true as is_cleanup, outlived is true as outlived, parent_subsystem, parent_key, parent_created_at,
    is_planned is true as is_planned, planned_in, has_own_run is true as has_own_run, has_own_subject is true as has_own_subject,
    is_called is true as is_called, is_child is true as is_child,
    coalesce(steps, 0) as steps, coalesce(steps_started, 0) as steps_started, coalesce(step_bytes, 0) as step_bytes,
    coalesce(steps_begun, 0) as steps_begun, waited_token, resumed_token, deferred_token, steps_doubted is true as steps_doubted,
    undos_doubted is true as undos_doubted, case ends_as when 'dropped' then 'discarded' else ends_as end as ends_as,
    (ends_as = 'dropped') is true as ending_drops, (ending <> 'stopping') is true as is_undoing,
    (ending = 'replayed') is true as is_replayed, ending_error, ending_since
from gaia.job
left join gaia.job_deadline using (subsystem, key)
left join gaia.job_revision using (subsystem, key)
left join gaia.job_people using (subsystem, key)
left join gaia.job_order using (subsystem, key)
left join gaia.job_family using (subsystem, key)
left join gaia.job_steps using (subsystem, key);
grant select on fixture.job to public;

-- Where the tables of jobs disagree with each other. It must always be empty, and `Ledger.with` and the model check that at their end.
-- `LedgerAssertions` has the rules for a single row.
create or replace view fixture.flaw (text) as
with owned (relation, subsystem, key) as (
    select 'job_deadline', subsystem, key from gaia.job_deadline
    union all select 'job_revision', subsystem, key from gaia.job_revision
    union all select 'job_people', subsystem, key from gaia.job_people
    union all select 'job_order', subsystem, key from gaia.job_order
    union all select 'job_family', subsystem, key from gaia.job_family
    union all select 'job_steps', subsystem, key from gaia.job_steps
    union all select 'step', subsystem, key from gaia.step
    union all select 'kept_job', subsystem, key from gaia.kept_job
), attached as (
    table owned
    -- These rows can be there without their job.
    union all select 'backlog', subsystem, key from gaia.backlog
    union all select 'dependency', subsystem, key from gaia.dependency
    union all select 'scheduled_job', subsystem, key from gaia.scheduled_job where reason = 'recheck'
    -- gaia.add_waiter leaves it to the leader to attach the job, or to publish its result.
    union all select 'waiter', subsystem, key from gaia.waiter
    where not exists (select from gaia.wake where subsystem = waiter.subsystem and key = waiter.key)
      and exists (select from gaia.job where subsystem = waiter.subsystem and key = waiter.key and finished_at is null)
), seen as (
    -- `offset 0` keeps these lookups keyed, whatever the planner believes about the tables.
    select attached.*, job.is_plain from attached
    left join lateral (select is_plain from gaia.job where subsystem = attached.subsystem and key = attached.key offset 0) job on true
)
select format('%s/%s is plain, but has a row in gaia.%s', subsystem, key, relation) from seen where is_plain
union all
select format('%s/%s has a row in a table of jobs, but is not stored', subsystem, key)
from (select subsystem, key from owned except select subsystem, key from gaia.job) orphan
union all
select format('%s/%s is not in gaia.job_batch under its created_at', subsystem, key)
from (select subsystem, key, created_at from gaia.job except select subsystem, unnest(keys), created_at from gaia.job_batch) unlisted
union all
select format('%s/%s has another created_at in gaia.job_family', subsystem, key)
from (select subsystem, key, created_at from gaia.job_family except select subsystem, key, created_at from gaia.job) moved
union all
select format('%s/%s has ended, but is still ending', subsystem, key)
from (
    select subsystem, key from gaia.job_steps where ending is not null
    intersect select subsystem, key from gaia.job where state in ('succeeded', 'discarded', 'cancelled')) ended;
