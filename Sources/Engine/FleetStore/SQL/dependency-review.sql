-- Compares a page of open dependencies with the ledger. It only reads. Returns those that need a change, with a verdict, and the
-- last one of a full page. The verdict is the new state of the dependency, or why its job must be cancelled ('cancelled',
-- 'dropped', 'absent'), or 'unchecked' if it could be part of a cycle.
-- $1 to $4 the dependency before the first, $5 the size of a page
with page as materialized (
    select *, row_number() over (order by subsystem, key, upstream_subsystem, upstream_key) = $5::int8 as is_last
    from (
        select * from gaia.dependency
        where state in ('waiting', 'blocked') and (subsystem, key, upstream_subsystem, upstream_key) > ($1, $2, $3, $4)
        order by subsystem, key, upstream_subsystem, upstream_key
        limit $5::int8
    ) d
), judged as materialized (
    select d.subsystem, d.key, d.upstream_subsystem, d.upstream_key, d.is_last, nullif(case
        when j.not_before is distinct from gaia.never() then 'closed'
        when u.state = 'succeeded' or d.always and u.state in ('discarded', 'cancelled', 'indeterminate') then 'met'
        when u.state = 'cancelled' then 'cancelled'
        -- An operator has dropped it, or has resolved it as discarded.
        when u.state = 'discarded' and not exists (
            select from gaia.discarded_job f where f.subsystem = d.upstream_subsystem and f.key = d.upstream_key offset 0)
        then 'dropped'
        when u.state in ('discarded', 'indeterminate') then 'blocked'
        when m.verdict is not null then case when d.always then 'met' else m.verdict end
        when u.state is null and d.state = 'waiting' and d.since < now() - interval '7 days' then 'absent'
        when u.not_before = gaia.never() and d.state = 'waiting' and not d.acyclic then 'unchecked'
        else 'waiting' end, d.state) as verdict
    from page d
    left join lateral (select not_before from gaia.job where subsystem = d.subsystem and key = d.key offset 0) j on true
    left join lateral (
        select state, not_before from gaia.job where subsystem = d.upstream_subsystem and key = d.upstream_key offset 0
    ) u on true
    left join lateral (
        select case
            when dropped_at is not null then 'dropped'
            when exists (select from gaia.cancellation c where c.subsystem = l.subsystem and c.key = l.key offset 0) then 'cancelled'
            else 'blocked' end as verdict
        from gaia.dead_letter l
        where u.state is null and subsystem = d.upstream_subsystem and key = d.upstream_key
          and (dropped_at is null or dropped_at >= d.since or d.state = 'blocked')
        offset 0
    ) m on true
)
select * from judged where verdict is not null or is_last
