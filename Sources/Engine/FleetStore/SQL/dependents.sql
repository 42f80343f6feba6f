-- The number of jobs that cannot run unless these jobs succeed, directly or through others. $1 jobs as SUBSYSTEM/KEY
with recursive downstream (job, is_first) as (
    select unnest($1::text[]), true
    union
    select d.job, false from downstream n, lateral (
        select subsystem || '/' || key as job from gaia.open_dependency
        where upstream_subsystem || '/' || upstream_key = n.job and not always offset 0) d
)
select count(*) from downstream where not is_first
