-- The servers that the ledger has run on. They show when the database has gone back in time: see timeline.functions.sql.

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
    lost_since timestamptz,
    -- Whether commits on this server waited for a synchronous standby when the leader last looked.
    is_synchronous boolean not null default false,
    -- A 'failover' that was only a restart, or a switch to a synchronous standby: see gaia.is_orderly_change.
    is_orderly boolean not null default false
);

-- Tells a clean restart from a crash. PostgreSQL empties unlogged tables after a crash, and leaves them out of base backups. So the one
-- row of this table is then missing.
create unlogged table gaia.intact (only_row boolean primary key default true check (only_row));
