-- The service registry, and the routes of the gateway.

-- name: instancePut :count
-- null: @owner
-- Registers an instance or renews its lease. No row: the service, the token or the registry has too many. Requests at the same
-- moment do not see each other, so each can exceed a limit by one.
-- @owner: the token's principal. @per_service_max also limits the instances of one token.
insert into gaia.instance as i (service, name, address, port, weight, state, metadata, ttl, owner)
select @service, @name, @address::text::inet, @port, @weight, @state, @metadata::text::jsonb,
    @ttl_ms::int8 * interval '1 millisecond', @owner::text
where @service like 'gaia-%'
   or exists (select from gaia.instance where service = @service and name = @name)
   or (select count(*) filter (where service = @service) < @per_service_max
           and count(*) filter (where owner = @owner::text) < @per_service_max and count(*) < @total_max
       from gaia.instance where service not like 'gaia-%')
on conflict (service, name) do update
set address = excluded.address, port = excluded.port, weight = excluded.weight, state = excluded.state,
    metadata = excluded.metadata, ttl = excluded.ttl, owner = excluded.owner, renewed_at = now(),
    since = case when i.renewed_at + i.ttl < now() then now() else i.since end;

-- name: instanceRemove :count
-- null: @name
-- Without @name, it removes all instances of the service.
delete from gaia.instance where service = @service and name = coalesce(@name::text, name);

-- name: instanceList :many
-- All instances. One is failing only if all gateways say so: a single gateway can have a fault of its own.
select json_build_object(
        'service', service, 'name', name, 'address', host(address), 'port', port, 'weight', weight, 'metadata', metadata,
    'state', case when state <> 'draining' and is_failing then 'failing' else state end, 'lastSeenAt', gaia.time_text(renewed_at))::text
from gaia.instance,
  lateral (select bool_and(service || '/' || name = any (failing)) as is_failing from gaia.gateway_check where expires_at > now()) checks
order by service, name;

-- name: servicesFailing :many
-- Services with instances that are failing or doubtful, and those with a route but no instance. The worst first.
with checks as materialized (select failing from gaia.gateway_check where expires_at > now()), failing as materialized (
    select id from checks, unnest(failing) id group by id having count(*) = (select count(*) from checks)
)
select service, instances::int4, unhealthy::int4 from (
    select service, count(*) as instances,
        count(*) filter (where service || '/' || name in (table failing) or state = 'doubtful' and service not like 'gaia-%') as unhealthy
    from gaia.instance where state <> 'draining' group by service
    union
    select service, 0, 0 from gaia.route r
    where service is not null and not exists (select from gaia.instance i where i.service = r.service and i.state <> 'draining')
) s
where unhealthy > 0 or instances = 0
order by instances > unhealthy, unhealthy desc, service limit 20;

-- name: instanceExpire :one
-- null: next_ms
-- Removes instances whose lease has ended or whose token can no longer register them, or marks them doubtful. docs/how-to/registry.md
-- explains the rules. Returns both lists, and the milliseconds until the next lease ends.
-- @kept_ms: how long a doubtful instance is kept.
with disowned as materialized (
    select i.service, i.name, i.owner from gaia.instance i join gaia.token t on t.principal = i.owner
    where t.expires_at <= now() or not t.grants && array['*', 'service:*', 'service:' || i.service collate "default"]
), expired as materialized (
    select *, (service, name, owner) in (table disowned) as is_disowned from gaia.instance
    where (renewed_at + ttl < now() or (service, name, owner) in (table disowned))
      and exists (select from gaia.leader where term = @term)
), judged as materialized (
    select service, name, renewed_at,
        case
            when state = 'draining' or is_disowned then false
            -- Silence proves nothing unless some gaia web could have recorded a heartbeat during a whole lease.
            when service not like 'gaia-%' and not exists (
                select from gaia.instance w
                where w.service = 'gaia-web' and w.renewed_at + w.ttl > now() and w.since <= now() - e.ttl) then true
            when state = 'doubtful' then since > now() - @kept_ms::int8 * interval '1 millisecond'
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
select array(table doubted) as doubtful, array(table removed) as removed,
    (select ceil(extract(epoch from min(renewed_at + ttl) - now()) * 1000)::int8 from gaia.instance where renewed_at + ttl >= now())
        as next_ms;

-- name: gatewayChecks :count
insert into gaia.gateway_check (gateway, failing, expires_at)
values (@gateway, @failing, now() + @valid_for_ms::int8 * interval '1 millisecond')
on conflict (gateway) do update set failing = excluded.failing, expires_at = excluded.expires_at;

-- name: gatewayVersion :one
select version from gaia.gateway_version;

-- name: gatewayState :one
-- It is one statement, so that all is from one moment. A route has only some characters, and a line must fit into HAProxy's buffer.
-- @with_access: whether to read tokens and revoked users.
select json_build_object(
    'routes', array(
        select json_build_object(
            'host', nullif(host, ''), 'prefix', prefix, 'service', service, 'web', web,
            'isPublic', is_public, 'stripsPrefix', strips_prefix, 'healthPath', health_path)
        from gaia.route order by host, prefix),
    'instances', array(
        select json_build_object(
            'service', service, 'name', name, 'address', host(address), 'port', port, 'weight', weight, 'state', state,
            'metadata', json_build_object())
        from gaia.instance order by service, name),
    'access', json_build_object(
        'secrets', (
            select coalesce(json_object_agg(left(encode(sha256(convert_to(s.hash || g.grants, 'UTF8')), 'hex'), 16), json_build_object(
                'hash', s.hash, 'principal', t.principal, 'rate', coalesce(t.rate, 0), 'quota', coalesce(t.quota, 0),
                'end', coalesce(floor(extract(epoch from least(s.expires_at, t.expires_at)))::int8, 99999999999),
                'grants', g.grants)), '{}')
            from gaia.token_secret s join gaia.token t on t.id = s.token_id, lateral (
                select coalesce(string_agg(' ' || held, '' order by held), '') as grants
                from (
                    select held, sum(length(held) + 1) over (order by held) as bytes
                    from unnest(t.grants) held where held ~ '^(\*|route:[A-Za-z0-9_.~/*-]+)$') routes
                where bytes <= 12000) g
            where @with_access and not s.is_session),
        'revoked', (
            select coalesce(json_object_agg(hash, floor(extract(epoch from revoked_at))::int8), '{}')
            from gaia.revoked_user where @with_access)))::text;

-- name: routePut :count
-- null: @service, @web, @health_path
-- The same route again writes nothing, because each write makes all gateways read the routes again.
insert into gaia.route as r (host, prefix, service, web, is_public, strips_prefix, health_path)
values (@host, @prefix, @service::text, @web::text, @is_public, @strips_prefix, @health_path::text)
on conflict (host, prefix) do update
set service = excluded.service, web = excluded.web, is_public = excluded.is_public,
    strips_prefix = excluded.strips_prefix, health_path = excluded.health_path
where r is distinct from excluded;

-- name: routeRemove :count
delete from gaia.route where host = @host and prefix = @prefix;
