-- Workers and the leading dispatcher: who is alive, and which job types they can run.
--
-- For example, a worker registers with epoch 1, and renews its lease every few seconds. If it dies, the leader ends that epoch. Other
-- workers can then claim its jobs. A worker has one row, however many jobs it runs, so renewing a lease is one update.
--
-- Job types stay known after their workers are gone. So the fleet can report jobs that wait for a worker, and can refuse a job that no
-- worker could ever run.

create sequence gaia.worker_id;
create table gaia.worker (
    -- From gaia.next_number: timeline.functions.sql sets the default.
    id bigint primary key,
    name text not null,
    host text not null,
    process_id integer not null,
    version text not null,
    subsystems text[] not null,
    -- The other subsystems of its program, each with the reason why it does not serve it: {"file": "file.roots is not set"}.
    unserved jsonb not null default '{}',
    slots integer not null,
    busy integer not null default 0,
    -- Slots and jobs of each subsystem: {"api": {"slots": 20, "busy": 3, "waiting": 0}}.
    load jsonb not null default '{}',
    -- The jobs, as SUBSYSTEM/KEY, whose handlers still run 5 s after the worker cancelled them. Updated with each renewal.
    not_stopping text[] not null default '{}',
    -- Rises when the worker loses or releases its lease. Other workers can then claim the jobs of the old epoch.
    epoch integer not null default 1,
    state text not null default 'live' check (state in ('live', 'draining', 'gone')),
    lease_until timestamptz not null,
    started_at timestamptz not null default now(),
    renewed_at timestamptz not null default now(),
    gone_at timestamptz,
    -- The worker's last report of the messages that it holds is from after this time: see gaia.queue.
    reported_at timestamptz,
    -- The broker may have lost messages that the worker had received. If it dies before this time, its last results are published
    -- again. '-infinity' when that is done.
    doubted_until timestamptz,
    -- 'push': gets its jobs from the broker. 'remote': has only a lease, and no connection to the broker or the database.
    -- 'intake': moves jobs from the broker to gaia.backlog.
    mode text not null default 'push' check (mode in ('push', 'remote', 'intake')),
    -- Whether a free liveness lock means that it has died. If not, for example behind a pooler, only its lease counts.
    has_lock boolean not null default false,
    -- Its database role, for gaia doctor.
    role text not null default session_user,
    -- The setting worker.release.
    release text,
    -- The types that it has handlers for, each with its JSON Schema as a string. During a rolling deploy, workers differ, and
    -- gaia.job_type has only the schema of the one that started last.
    types jsonb not null default '{}',
    -- Equal for workers with the same types and schemas. Statements read `types`, which is large, from only one of them.
    types_hash bytea
);
create index worker_present on gaia.worker (id) where state <> 'gone';

-- One row. The term rises with each new leader, and each write of a leader names its term.
create table gaia.leader (
    only_row boolean primary key default true check (only_row),
    term bigint not null,
    name text not null,
    since timestamptz not null default now(),
    -- The leader's advisory lock is released when its session ends. A leader that hangs or is cut off may keep its session, so it
    -- must also renew its term.
    renewed_at timestamptz not null default now(),
    -- True if the leader has no session for the lock. It then leads until it resigns or a follower deposes it.
    is_leased boolean not null default false,
    -- True if the leader has lost the broker. A follower that is connected to the broker can then depose it.
    lacks_broker boolean not null default false,
    -- Its database role, for gaia doctor.
    role text not null default session_user
);

-- A subsystem is a family of types with its own queues.
create table gaia.subsystem (
    name text primary key,
    -- Null if a feature has only set its mode, and no process has declared its queues yet.
    since timestamptz default now(),
    -- Where its jobs wait. 'fifo': in the broker. 'fair': in gaia.backlog.
    mode text not null default 'fifo' check (mode in ('fifo', 'fair')),
    -- Whether remote workers serve it.
    is_remote boolean not null default false check (mode = 'fair' or not is_remote),
    -- Whether a feature chooses among its ready jobs, instead of gaia.pick. That feature's intake must see each new job.
    has_own_choice boolean not null default false
);

-- A type that a worker has, or had, a handler for.
create table gaia.job_type (
    name text primary key check (
        name ~ '^[a-z][a-z0-9-]*(\.[a-z][a-z0-9-]*)*\.v[0-9]+$' and length(name) <= 120
        and length(split_part(name, '.', 1)) <= 40 and split_part(name, '.', 1) <> 'ordered'),
    summary text not null,
    -- The JSON Schema of its payload.
    schema text not null,
    attempts_max integer not null,
    -- The time limit of one attempt.
    timeout_ms bigint not null,
    -- False if its effect must not be repeated.
    repeatable boolean not null,
    -- When a worker last reported something different from this row.
    changed_at timestamptz not null default now()
);
