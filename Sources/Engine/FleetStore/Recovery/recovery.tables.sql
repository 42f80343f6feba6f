-- Recovery after the broker has lost messages, or the database has gone back in time.
--
-- For example, somebody purges a queue. The leader sends a test message, called a marker, through that queue. The marker arrives, but the
-- jobs that were queued before it do not. So the leader publishes those jobs again.

-- The exchanges and queues that had vanished from the broker, and that a process has declared again. An alarm shows them for an hour,
-- because their messages and the bindings of subscribers do not come back.
create table gaia.vanished (
    kind text not null check (kind in ('exchange', 'queue')),
    name text not null,
    at timestamptz not null,
    primary key (kind, name)
);
