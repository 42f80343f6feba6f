-- The jobs that a job waits for, or those that wait for it, in groups with some examples each. Groups that need an operator come
-- first. Besides the states of the ledger there are 'waiting' (for other jobs), 'blocked', 'dead-lettered' and 'absent'.
-- $1 subsystem, $2 key, $3 true for upstream jobs, $4 examples per group, $5 groups at most
with related as (
    select upstream_subsystem as subsystem, upstream_key as key, always
    from gaia.dependency where $3::bool and subsystem = $1 and key = $2
    union all
    select subsystem, key, always from gaia.dependency where not $3 and upstream_subsystem || '/' || upstream_key = $1 || '/' || $2
), grouped as (
    select r.subsystem, j.type, coalesce(j.state, m.state, 'absent') as state, r.always, count(*) as jobs,
        to_json((array_agg(r.key))[1:$4::int4])::text as examples
    from related r
    left join lateral (
        select type, case when not_before = gaia.never() then gaia.wait_of(subsystem, key, not_before) else state end as state
        from gaia.job where subsystem = r.subsystem and key = r.key offset 0
    ) j on true
    left join lateral (
        select 'dead-lettered' as state from gaia.dead_letter
        where j.state is null and subsystem = r.subsystem and key = r.key and dropped_at is null offset 0
    ) m on true
    group by 1, 2, 3, 4
)
select *, (sum(jobs) over ())::int8 as total
from grouped
order by state in ('discarded', 'indeterminate', 'dead-lettered') and not always desc, state = 'blocked' desc,
    state = 'succeeded' or always and state in ('discarded', 'cancelled', 'indeterminate', 'dead-lettered'),
    state, subsystem, type, always
limit $5::int8
