-- Discarded jobs by cause, the latest cause first. Finding a cause takes one index lookup, however many jobs it has.
-- $1 at most, $2 the most causes to look at or null, $3 the most jobs to count for each or null, $4 fingerprint or null
with recursive latest as (
    (select * from gaia.discarded_job where $4::text is null or fingerprint = $4 order by fingerprint desc, at desc limit 1)
    union all
    select d.*
    from latest l
    cross join lateral (
        select * from gaia.discarded_job where fingerprint < l.fingerprint order by fingerprint desc, at desc limit 1
    ) d
    where $4::text is null
)
select l.fingerprint, l.type, l.kind, l.code, l.message, l.at as last_at, c.jobs, c.first_at
from (select * from (select * from latest limit $2::int8) seen order by at desc limit $1) l
cross join lateral (
    select count(*) as jobs, min(at) as first_at
    from (select at from gaia.discarded_job where fingerprint = l.fingerprint order by at limit $3::int8) d
) c
order by l.at desc
