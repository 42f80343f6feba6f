-- All instances. One is failing only if all gateways say so: a single gateway can have a fault of its own.
select json_build_object(
        'service', service, 'name', name, 'address', host(address), 'port', port, 'weight', weight, 'state', state,
        'metadata', metadata)::text,
    (select bool_and(service || '/' || name = any (failing)) is true from gaia.gateway_check where expires_at > now())
from gaia.instance
order by service, name
