-- For `gaia limit list`: the limits, names that are closed, and the names in use that match a pattern.
-- $1 the most rows
with permit as (
    select p.name, sum(p.held) filter (where gaia.lock_lives(p.worker, p.epoch, null)) as held,
        sum(greatest(0, p.wanted - p.held)) filter (where gaia.lock_lives(p.worker, p.epoch, null)) as short
    from gaia.limit_permit p
    group by p.name
), bucket as (
    select b.name, b.rule, b.recent * exp(-least(600, greatest(0, extract(epoch from clock_timestamp() - b.at))) / 10) / 10 as used
    from gaia.limit_bucket b
), known as (
    select r.name from gaia.limit_rule r
    union select p.name from permit p
    union select b.name from bucket b where b.used > 0.001
    union select c.name from gaia.limit_closed c where c.until > clock_timestamp()
)
select k.name, r.rate, r.burst, r.concurrency, coalesce(p.held, 0)::int8 as held, coalesce(p.short, 0)::int8 as short,
    coalesce(b.used, 0)::float8 as used,
    case when c.until > clock_timestamp() then c.until end as closed_until,
    case when c.until > clock_timestamp() then c.reason end as reason
from known k
left join gaia.limit_rule r on r.name = k.name
left join permit p on p.name = k.name
left join bucket b on b.name = k.name
left join gaia.limit_closed c on c.name = k.name
order by r.name is null, k.name
limit $1
