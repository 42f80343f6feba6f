-- How statements find rows, whatever the planner believes about the size of a table.
--
-- A connection plans each statement once, often while the tables are still empty. For an empty table every plan looks cheap, also one that
-- reads a whole index to find one row. That plan stays in use while the table grows to millions of rows. The settings of
-- `FleetStore.keyed` rule out most such plans. Three idioms rule out the others, and `PlanTests` checks the result:
--
-- - `offset 0` makes PostgreSQL run a subquery as it is written: once for each outer row, and only with its own conditions. The functions
--   below are such subqueries, and PostgreSQL inlines them. For example, this always takes one index lookup for each key:
--       select job.state from unnest(keys) as given (key), gaia.job_by_key('api', given.key) job;
-- - `ctid` is the place of a row in its table. An update or a delete cannot use a lateral subquery, so it names its rows by their places.
--   The rows must be locked, or a concurrent update would move them. If one statement can name the rows by `key = any (…)`, prefer that.
--   It is safe for a table whose primary key begins with `key`.
-- - `column || ''`, or `column + interval '0'`, has the value of the column, but no index can serve it. It keeps a condition from leading
--   the planner to an index that fits that condition, but has far more rows than the intended one.

create or replace function gaia.job_by_key(the_subsystem text, the_key text) returns setof gaia.job
language sql stable as $$ select * from gaia.job where subsystem = the_subsystem and key = the_key offset 0 $$;

-- The same by SUBSYSTEM/KEY.
create or replace function gaia.job_named(name text) returns setof gaia.job
language sql stable as $$ select * from gaia.job_by_key(split_part(name, '/', 1), substr(name, strpos(name, '/') + 1)) $$;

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

-- What a job waits for.
create or replace function gaia.dependencies_of(the_subsystem text, the_key text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where subsystem = the_subsystem and key = the_key offset 0 $$;

-- The dependencies of a job, as SUBSYSTEM/KEY, that have not succeeded with everything before them.
create or replace function gaia.pending_dependencies_of(job text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where subsystem || '/' || key = job and progress <> 'done' offset 0 $$;

-- The dependencies of other jobs on a job, as SUBSYSTEM/KEY.
create or replace function gaia.dependencies_on(job text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where upstream_subsystem || '/' || upstream_key = job offset 0 $$;
