-- One step of a search along a primary key. It also returns the jobs that do not match, so that the next step can skip them.
-- $1 type or subsystem, $2 subject, $3 state (each '' for any), $4 at most, $5 the index, $6 the start of the key,
-- $7, $8 subsystem and key of the job before the first
with candidate as (
    select j.subsystem, j.key
    from gaia.job_subsystem s
    cross join lateral (
        select subsystem, key from gaia.job
        where subsystem = s.name and key >= $6::text and key > case when s.name = $7::text then $8::text else '' end
        order by key
        limit $4
    ) j
    where $5::text = 'keys' and s.name >= $7 and split_part($1::text, '.', 1) in ('', s.name) and starts_with(j.key, $6)
    union all
    (select subsystem, key from gaia.discarded_job where $5 = 'discarded' and (subsystem, key) > ($7, $8) order by 1, 2 limit $4)
    union all
    (select subsystem, key from gaia.scheduled_job where $5 = 'scheduled' and (subsystem, key) > ($7, $8) order by 1, 2 limit $4)
    union
    (select distinct subsystem, key from gaia.dependency
        where $5 = 'scheduled' and state in ('waiting', 'blocked') and (subsystem, key) > ($7, $8) order by 1, 2 limit $4)
    union all
    (select distinct subsystem, key from gaia.dependency
        where $5 = 'blocked' and state = 'blocked' and (subsystem, key) > ($7, $8) order by 1, 2 limit $4)
    order by 1, 2
    limit $4
)
select c.subsystem || '/' || c.key as position,
    ($1 in ('', j.type, j.subsystem) and $2::text in ('', j.subject) and $3::text in ('', j.state, w.wait) and j.key = c.key) is true
        as matches,
    j.subsystem, j.key, j.type, coalesce(w.wait, j.state) as state, j.attempt, j.subject, j.created_at
from candidate c
left join gaia.job j on j.subsystem = c.subsystem and j.key = c.key
cross join lateral (select gaia.wait_of(j.subsystem, j.key, j.not_before) as wait) w
order by c.subsystem, c.key
