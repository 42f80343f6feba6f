-- Follows make-wait.sql in its transaction. If one of these jobs was not added, it may be a conflict. So this deletes the jobs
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
returning j.subsystem, j.key
