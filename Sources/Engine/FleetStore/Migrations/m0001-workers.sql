-- Workers: one row per process, however many jobs it runs, so renewing a lease is one update.

create sequence gaia.worker_id;
create table gaia.worker (
    -- A process keeps its id across a restore, so ids must not repeat, like tokens.
    id bigint primary key default gaia.next_number('gaia.worker_id'),
    name text not null,
    host text not null,
    process_id integer not null,
    version text not null,
    subsystems text[] not null,
    slots integer not null,
    busy integer not null default 0,
    -- Slots and jobs of each subsystem: {"api": {"slots": 20, "busy": 3, "waiting": 0}}.
    load jsonb not null default '{}',
    -- Rises when the worker loses or releases its lease. Other workers can then claim the jobs of the old epoch.
    epoch integer not null default 1,
    state text not null default 'live' check (state in ('live', 'draining', 'gone')),
    lease_until timestamptz not null,
    started_at timestamptz not null default now(),
    renewed_at timestamptz not null default now(),
    gone_at timestamptz,
    -- It has reported the messages that it held after this time: see gaia.queue.
    reported_at timestamptz,
    -- The broker may have lost messages that the worker had received. If it dies before this time, its last results are published
    -- again. '-infinity' when that is done.
    doubted_until timestamptz
);
create index worker_present on gaia.worker (id) where state <> 'gone';
