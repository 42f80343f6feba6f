-- Recovery after the broker has lost messages, or the database has gone back in time.
--
-- For example, somebody purges a queue. The leader sends a marker through it, sees that the queued jobs have not arrived before the marker,
-- and publishes them again.

-- One row for each change of gaia.server that the leader has noticed.
create table gaia.timeline (
    id bigint primary key,
    started_at timestamptz not null,
    wal_timeline text not null,
    database_oid oid not null,
    table_oid oid not null,
    system_id bigint not null,
    -- 'crash': the server crashed, which loses nothing, or it was started from a copy of its files. They look the same.
    cause text not null check (cause in ('first', 'restart', 'crash', 'failover', 'restore')),
    -- No token below this is issued any more.
    token_floor bigint not null,
    noticed_at timestamptz not null default now(),
    -- Commits after this time may be lost. Null for 'first' and 'restart'.
    lost_since timestamptz
);

-- Tells a clean restart from a crash. PostgreSQL empties unlogged tables after a crash, and leaves them out of base backups. So the one
-- row of this table is then missing.
create unlogged table gaia.intact (only_row boolean primary key default true check (only_row));

-- How far each job queue was compared with the ledger. See `QueueComparison`.
create table gaia.queue (
    subsystem text primary key,
    -- Each marker must contain this secret, so that a producer cannot forge one.
    secret text not null default gen_random_uuid(),
    -- When the last marker was published.
    marked_at timestamptz,
    -- All messages from before `passed_until` had left the queue at `passed_at`. Workers may still hold some.
    passed_until timestamptz,
    passed_at timestamptz,
    -- Becomes `passed_until` when all workers have reported what they hold. A job whose message was last seen before this has lost it.
    checked_until timestamptz,
    -- When such jobs were last found, and how many in a row.
    lost_at timestamptz,
    lost_jobs bigint not null default 0
);

-- What the leader has last seen in the queue of a subsystem, unless it was empty. See gaia.measure_demand.
create table gaia.queue_wait (
    subsystem text primary key,
    -- Since when the oldest message has waited.
    since timestamptz not null,
    messages bigint not null,
    -- The jobs that the workers had reported then.
    held bigint not null,
    -- When the leader first saw the sum of `messages` and `held` fall.
    fell_at timestamptz
);
