-- Locks by name, with fencing tokens.
--
-- For example, this returns a token, or null if somebody else holds the name:
--   select gaia.lock_try('invoice-17', 'billing', '1 minute');

create sequence gaia.lock_number as bigint;

-- One row per name that is held. A lock of a fleet worker lasts as long as the worker's lease, so the worker renews one row,
-- however many locks it holds. Any other holder has its own lease.
create table gaia.lock (
    name text primary key,
    token bigint not null,
    -- Names the job or service that holds the lock. It is only shown to people.
    holder text not null,
    worker bigint,
    epoch integer,
    -- The number that the worker gave its request. It is unique within the epoch, so we can recognise a repeated call.
    request bigint,
    expires_at timestamptz,
    acquired_at timestamptz not null default clock_timestamp(),
    constraint lock_owner check (
        case when expires_at is null then num_nulls(worker, epoch, request) = 0
            else num_nonnulls(worker, epoch, request) = 0 end)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);

-- Requests that wait, in the order of their numbers.
create table gaia.lock_waiter (
    name text not null,
    number bigint not null,
    holder text not null,
    worker bigint,
    epoch integer,
    request bigint,
    -- `lease` is how long the lock will last once it is granted; null for a fleet worker. `until` is when the request stops waiting.
    lease interval,
    until timestamptz not null,
    primary key (name, number)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create unique index lock_waiter_request on gaia.lock_waiter (worker, epoch, request) where worker is not null;
