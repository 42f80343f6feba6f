-- Lookups that always use the right index, even if the planner's statistics about a table are wrong.
--
-- A connection keeps its plans, and often makes them while the tables are empty. For an empty table every plan looks cheap, also one that
-- reads a whole index to find one row. As the table grows, that plan is slow until `replansAfter` has passed. The settings of
-- `FleetStore.keyed` rule out most such plans. Three idioms rule out the others, and `PlanTests` checks the result:
--
-- - `offset 0` makes PostgreSQL run a subquery as it is written: once for each outer row, and only with its own conditions. The functions
--   below are such subqueries, and PostgreSQL inlines them. Other folders have such lookups for their own tables.
--   For example, this always takes one index lookup for each key:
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

create or replace function gaia.cancellation_by_key(the_subsystem text, the_key text) returns setof gaia.cancellation
language sql stable as $$ select * from gaia.cancellation where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.key_hash(the_subsystem text, the_key text) returns bigint
language sql immutable as $$ select hashtextextended(the_key, hashtext(the_subsystem)) $$;

-- The functions with the names gaia.job_…_of return exactly one row. If the job has none in that table, the row has the defaults.
create or replace function gaia.job_deadline_of(the_subsystem text, the_key text) returns setof gaia.job_deadline
language sql stable as $$
    select the_subsystem, the_key, deadline, deadline_at, expires_at, start_by
    from (select) job left join (select * from gaia.job_deadline where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;

create or replace function gaia.job_revision_of(the_subsystem text, the_key text) returns setof gaia.job_revision
language sql stable as $$
    select the_subsystem, the_key, revisions, keeps_key is true
    from (select) job left join (select * from gaia.job_revision where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;
