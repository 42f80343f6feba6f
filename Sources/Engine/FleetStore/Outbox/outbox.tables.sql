-- The outbox: events that are published if their transaction commits.
--
-- For example, a transaction that blocks a job adds the event job.blocked to gaia.outbox. Its commit notifies the leader, which publishes
-- the event.

-- Events that must not be lost. A transaction writes them with the change that they report. The leading dispatcher publishes them
-- to gaia.events, and deletes them when the broker has confirmed them. So each is published at least once.
create table gaia.outbox (
    id bigserial primary key,
    at timestamptz not null default now(),
    -- The routing key.
    topic text not null check (octet_length(topic) <= 255),
    -- The type of the CloudEvent, without "gaia.".
    type text not null check (octet_length(type) <= 250),
    subject text not null,
    data jsonb not null check (jsonb_typeof(data) = 'object' and octet_length(data::text) <= 32768),
    -- If true, the event stays in this table until some queue is bound to its topic and can receive it.
    is_mandatory boolean not null default true,
    -- Set when a queue has refused the event. Other queues may have taken it, so we wait before they get another copy.
    not_before timestamptz
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
