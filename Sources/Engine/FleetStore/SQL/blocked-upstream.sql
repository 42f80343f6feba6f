-- The nearest blocked job that a job waits for, directly or through others. It looks at 10,000 jobs at most.
-- $1 subsystem, $2 key
with recursive upstream (subsystem, key) as (
    select $1::text, $2::text where exists (select from gaia.dependency where state = 'blocked')
    union
    select d.* from upstream n, lateral (
        select upstream_subsystem, upstream_key from gaia.open_dependency where subsystem = n.subsystem and key = n.key offset 0) d
)
select subsystem, key from (select * from upstream offset 1 limit 10000) u
where exists (select from gaia.dependency d where d.subsystem = u.subsystem and d.key = u.key and d.state = 'blocked' offset 0)
limit 1
