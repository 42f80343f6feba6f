-- Removes instances whose lease has ended, or marks them doubtful. docs/registry.md explains the rules. Returns both lists, and the
-- milliseconds until the next lease ends.
-- $1 term, $2 how long a doubtful instance is kept, in ms
with expired as materialized (
    select * from gaia.instance
    where renewed_at + ttl < now() and exists (select from gaia.leader where term = $1)
), judged as materialized (
    select service, name, renewed_at,
        case
            when state = 'draining' then false
            -- Silence proves nothing unless some gaia web could have recorded a heartbeat during a whole lease.
            when service not like 'gaia-%' and not exists (
                select from gaia.instance w
                where w.service = 'gaia-web' and w.renewed_at + w.ttl > now() and w.since <= now() - e.ttl) then true
            when state = 'doubtful' then since > now() - $2 * interval '1 millisecond'
            -- Instances that vanish together expire one by one. When the first does, the others are already late.
            else (
                select 3 * count(*) filter (where p.renewed_at < now() - e.ttl / 2) >= count(*)
                from gaia.instance p where p.service = e.service and p.state <> 'draining')
        end as is_kept
    from expired e
), doubted as (
    -- renewed_at differs if a heartbeat has just come.
    update gaia.instance i set state = 'doubtful', since = now()
    from judged j
    where (i.service, i.name, i.renewed_at) = (j.service, j.name, j.renewed_at) and j.is_kept and i.state <> 'doubtful'
    returning i.service || '/' || i.name
), removed as (
    delete from gaia.instance i
    using judged j
    where (i.service, i.name, i.renewed_at) = (j.service, j.name, j.renewed_at) and not j.is_kept
    returning i.service || '/' || i.name
), forgotten as (
    delete from gaia.gateway_check where expires_at < now()
)
select array(table doubted), array(table removed),
    (select ceil(extract(epoch from min(renewed_at + ttl) - now()) * 1000)::int8 from gaia.instance where renewed_at + ttl >= now())
