-- Follows schedule.sql in its transaction. Lets the jobs that it has added wait for their upstream jobs. Returns the jobs that
-- were deleted again because they would close a cycle.
-- $1 subsystems, $2 keys, $3 lists of upstream jobs as JSON
with added as materialized (
    select w.* from unnest($1::text[], $2::text[], $3::text[]) as w (subsystem, key, after)
    where (select j.xmin = pg_current_xact_id()::xid from gaia.job j where j.subsystem = w.subsystem and j.key = w.key)
)
select subsystem, key from added where not gaia.make_wait(subsystem, key, after::jsonb)
