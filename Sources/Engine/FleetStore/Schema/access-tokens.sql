-- Who can use `gaia web`.

-- The secrets of people and of programs.
create table gaia.access_token (
    id bigint generated always as identity primary key,
    name text not null unique,
    -- SHA-256 of the secret, in hexadecimal. Secrets are 256 random bits, so a slow hash would add nothing.
    hash text not null unique,
    -- The subsystems that it can act for.
    subsystems text[] not null,
    -- The only worker name that can use it; null for any name.
    worker_name text,
    created_at timestamptz not null default now(),
    -- A token with a role belongs to a person, and works only on pages. A token without one belongs to a program.
    role text,
    -- The services that it can act for.
    services text[] not null default '{}'
);
