-- The payloads that may crash a worker before it has claimed their job.
--
-- For example, a worker notes a redelivered payload, and crashes while it decodes it. The next worker finds the row, and decodes it alone.

-- Payloads that a worker is about to decode. The application's code does that before the claim, and can crash the worker. A row that
-- stays behind tells the next worker so. Only redelivered messages get a row: see Receiving.swift.
create table gaia.decoding (
    -- The SHA-256 of SUBSYSTEM/KEY, followed by that of the payload, in hex. So a corrected payload has another name.
    name text collate "C" primary key,
    worker bigint not null,
    -- How many workers have begun to decode this payload alone. 0 if it was one of a batch.
    tries_alone integer not null default 0,
    at timestamptz not null default now()
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
