-- Recovery after the broker has lost messages, or the database has gone back in time.
--
-- For example, somebody purges a queue. The leader sends a test message, called a marker, through that queue. The marker arrives, but the
-- jobs that were queued before it do not. So the leader publishes those jobs again.

-- One row for each restart, crash, failover or restore of the database that the leader has noticed.
create table gaia.timeline (
    id bigint primary key,
    started_at timestamptz not null,
    wal_timeline text not null,
    database_oid oid not null,
    table_oid oid not null,
    system_id bigint not null,
    -- 'crash' covers both a real crash, which loses no commits, and a start from a copy of the server's files. We cannot tell them apart.
    cause text not null check (cause in ('first', 'restart', 'crash', 'failover', 'restore')),
    -- The lowest token that can be issued from now on.
    token_floor bigint not null,
    noticed_at timestamptz not null default now(),
    -- Commits after this time may be lost. Null for 'first' and 'restart'.
    lost_since timestamptz
);

-- Tells a clean restart from a crash. PostgreSQL empties unlogged tables after a crash, and leaves them out of base backups. So the one
-- row of this table is then missing.
create unlogged table gaia.intact (only_row boolean primary key default true check (only_row));

-- Tracks the leader's check for lost messages in each job queue. It sends a test message, a marker, through it: see `QueueComparison`.
create table gaia.queue (
    subsystem text primary key,
    -- Each marker must contain this secret, so that a producer cannot forge one.
    secret text not null default gen_random_uuid(),
    -- When the last marker was published.
    marked_at timestamptz,
    -- The send time of the last marker that came through. All older messages have left the queue, but workers may still hold some.
    passed_until timestamptz,
    -- When that marker came out of the queue.
    passed_at timestamptz,
    -- A job whose message was last seen before this time has lost it. Set to passed_until once all workers have reported what they hold.
    checked_until timestamptz,
    -- lost_at: when we last found a job that had lost its message. lost_jobs: how many we found, counted anew after an hour without any.
    lost_at timestamptz,
    lost_jobs bigint not null default 0
);

-- The leader's last measurement of each subsystem's queue, for autoscaling. An empty queue has no row. See gaia.measure_demand.
create table gaia.queue_wait (
    subsystem text primary key,
    -- Since when the oldest message has waited.
    since timestamptz not null,
    messages bigint not null,
    -- How many jobs the workers were running or holding at that measurement, according to their reports.
    held bigint not null,
    -- When we first saw the queue shrink by more than the workers' reports explain, or null. We still count those messages for up to 10 s.
    fell_at timestamptz
);

-- The exchanges and queues that had vanished from the broker, and that a process has declared again. An alarm shows them for an hour,
-- because their messages and the bindings of subscribers do not come back.
create table gaia.vanished (
    -- For example 'the queue gaia.dead'.
    part text primary key,
    at timestamptz not null
);
