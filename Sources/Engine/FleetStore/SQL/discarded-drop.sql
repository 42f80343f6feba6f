-- Removes jobs from the list of discarded jobs. The jobs themselves stay until they age out.
-- $1 fingerprint or null, $2 subsystem or null, $3 key or null, $4 discarded before or null, $5 at most or null
with named as materialized (
    select subsystem, key
    from gaia.discarded_job
    where ($1::text is null or fingerprint = $1) and ($2::text is null or subsystem = $2)
      and ($3::text is null or key = $3) and ($4::timestamptz is null or at < $4)
    order by at
    limit $5::int8
), locked as materialized (
    select from named n
    join gaia.job j on j.subsystem = n.subsystem and j.key = n.key
    order by n.subsystem, n.key
    for no key update of j
)
delete from gaia.discarded_job d using named n
-- gaia.job is locked first.
where d.subsystem = n.subsystem and d.key = n.key and (select count(*) from locked) >= 0
returning 1
