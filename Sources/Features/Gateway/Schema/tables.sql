-- The service registry, and the routes and keys of the gateway. Gateways write these texts into HAProxy's files and to its socket,
-- so the constraints allow no space, quote or other character that means something there.

create table gaia.instance (
    service text collate "C" not null constraint service_name check (service ~ '^[a-z][a-z0-9-]{0,62}$'),
    name text collate "C" not null constraint instance_name check (name ~ '^[A-Za-z0-9][A-Za-z0-9_.-]{0,99}$'),
    address inet not null,
    -- 0 for a process of the fleet that does not listen.
    port integer not null,
    weight integer not null default 100 constraint instance_weight check (weight between 1 and 256),
    state text not null default 'up' check (state in ('up', 'draining', 'doubtful')),
    metadata jsonb not null default '{}' constraint instance_metadata check (
        jsonb_typeof(metadata) = 'object' and octet_length(metadata::text) <= 1024
        and not metadata @? 'strict $.* ? (@.type() != "string")'),
    ttl interval not null,
    renewed_at timestamptz not null default now(),
    -- Since when it has been doubtful, or else since when its lease has had no gap.
    since timestamptz not null default now(),
    primary key (service, name),
    constraint instance_port check (port between 1 and 65535 or port = 0 and service like 'gaia-%')
) with (fillfactor = 50);

create table gaia.route (
    -- Empty for any host.
    host text collate "C" not null default ''
        constraint route_host check (host ~ '^([a-z0-9][a-z0-9.-]{0,252})?$'),
    prefix text collate "C" not null constraint route_prefix check (
        length(prefix) <= 200 and prefix ~ '^(/|(/[A-Za-z0-9_.~-]+)+)$' and prefix !~ '/\.\.?(/|$)'),
    service text collate "C" constraint route_service check (service ~ '^(?!gaia-)[a-z][a-z0-9-]{0,62}$'),
    job text collate "C" constraint route_job check (length(job) <= 120 and job ~ '^([a-z][a-z0-9-]*\.)+v[0-9]+$'),
    -- Job types and subsystems. The rest of the path names the type.
    jobs text[] collate "C" constraint route_jobs check (
        jobs::text ~ '^\{[a-z][a-z0-9.,-]*\}$' and cardinality(jobs) <= 32 and length(jobs::text) <= 2000),
    wait_seconds integer not null default 30 constraint route_wait check (wait_seconds between 0 and 300),
    is_public boolean not null default false,
    strips_prefix boolean not null default false,
    health_path text collate "C" constraint route_health check (health_path ~ '^/[A-Za-z0-9_.~/-]{0,199}$'),
    primary key (host, prefix),
    check (num_nonnulls(service, job, jobs) = 1),
    constraint route_public check (service is not null or not is_public)
);

create table gaia.api_key (
    id bigint generated always as identity primary key,
    -- SHA-256 of the whole key. Keys are 256 random bits, so a slow hash would add nothing.
    hash text collate "C" not null unique check (hash ~ '^[0-9a-f]{64}$'),
    principal text collate "C" not null constraint key_principal check (principal ~ '^[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}$'),
    -- Null for no limit.
    rate_per_second bigint constraint key_rate check (rate_per_second between 1 and 1000000),
    quota_per_day bigint constraint key_quota check (quota_per_day between 1 and 1000000000),
    created_at timestamptz not null default now()
);

-- The instances that fail the checks of a gateway's HAProxy.
create table gaia.gateway_check (
    gateway text primary key,
    -- SERVICE/INSTANCE, sorted.
    failing text[] not null,
    expires_at timestamptz not null
);

-- One row. Its number rises with each change of the four tables above, but not with a heartbeat.
create table gaia.gateway_version (
    is_only boolean primary key default true check (is_only),
    version bigint not null default 0
);
insert into gaia.gateway_version default values;
