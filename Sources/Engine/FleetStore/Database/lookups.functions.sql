-- Lookups that always use the right index, even if the planner's statistics about a table are wrong.
--
-- A connection keeps its plans, and often makes them while the tables are empty. For an empty table every plan looks cheap, also one that
-- reads a whole index to find one row. As the table grows, that plan is slow until `replansAfter` has passed. The settings of
-- `FleetStore.keyed` rule out most such plans. Three idioms rule out the others, and `PlanTests` checks the result:
--
-- - `offset 0` makes PostgreSQL run a subquery as it is written: once for each outer row, and only with its own conditions. The functions
--   below are such subqueries, and PostgreSQL inlines them. For example, this always takes one index lookup for each key:
--       select job.state from unnest(keys) as given (key), gaia.job_by_key('api', given.key) job;
-- - `ctid` is the physical address of a row. An update or a delete cannot join its table laterally, so we look up the addresses first, and
--   write `where ctid = any (…)`. Lock the rows in that lookup, or a concurrent update could move them. If the table's primary key begins
--   with `key`, prefer `key = any (…)`, which is just as safe.
-- - `column || ''` and `column + interval '0'` have the column's value, but cannot use an index. We write a condition in this way when the
--   planner might otherwise choose that column's index, and read far more rows than through the index that we intend.

create or replace function gaia.job_by_key(the_subsystem text, the_key text) returns setof gaia.job
language sql stable as $$ select * from gaia.job where subsystem = the_subsystem and key = the_key offset 0 $$;

-- Looks up a job by its full name, SUBSYSTEM/KEY.
create or replace function gaia.job_named(name text) returns setof gaia.job
language sql stable as $$ select * from gaia.job_by_key(split_part(name, '/', 1), substr(name, strpos(name, '/') + 1)) $$;

-- Returns the ctids of the given jobs, so that an update or a delete can address their rows directly. The caller must have locked the jobs.
create or replace function gaia.places_of_jobs(the_subsystem text, keys text[]) returns tid[]
language plpgsql stable as $$
begin
    return array(select (select ctid from gaia.job where subsystem = the_subsystem and key = given.key) from unnest(keys) as given (key));
end $$;

create or replace function gaia.scheduled_by_key(the_subsystem text, the_key text) returns setof gaia.scheduled_job
language sql stable as $$ select * from gaia.scheduled_job where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.backlog_by_key(the_subsystem text, the_key text) returns setof gaia.backlog
language sql stable as $$ select * from gaia.backlog where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.cancellation_by_key(the_subsystem text, the_key text) returns setof gaia.cancellation
language sql stable as $$ select * from gaia.cancellation where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.discarded_by_key(the_subsystem text, the_key text) returns setof gaia.discarded_job
language sql stable as $$ select * from gaia.discarded_job where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.dead_letter_by_key(the_subsystem text, the_key text) returns setof gaia.dead_letter
language sql stable as $$ select * from gaia.dead_letter where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.steps_of(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where subsystem = the_subsystem and key = the_key offset 0 $$;

-- The steps that have called a job.
create or replace function gaia.calls_of(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where child_subsystem = the_subsystem and child_key = the_key offset 0 $$;

-- Returns a job's dependencies: one row for each upstream job.
create or replace function gaia.dependencies_of(the_subsystem text, the_key text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where subsystem = the_subsystem and key = the_key offset 0 $$;

-- Returns the dependencies of `job` (SUBSYSTEM/KEY) whose upstream job, or a job further upstream, has not succeeded yet.
create or replace function gaia.pending_dependencies_of(job text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where subsystem || '/' || key = job and progress <> 'done' offset 0 $$;

-- Returns the dependencies of other jobs on `job` (SUBSYSTEM/KEY).
create or replace function gaia.dependencies_on(job text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where upstream_subsystem || '/' || upstream_key = job offset 0 $$;
