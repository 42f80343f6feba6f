-- Requests to cancel jobs, and pauses.
--
-- For example, this stops a job in any state, when the caller's transaction commits:
--   select gaia.cancel('api', 'order-17', 'the customer left');

-- Requests to cancel a job. A request that comes before its job notes the key, and so cancels the job on arrival.
create table gaia.cancellation (
    subsystem text not null,
    key text not null,
    requested_at timestamptz not null default now(),
    reason text not null,
    -- True if a person or a service asked to cancel this very job. Then only a retry of this specific job runs it again. False if the
    -- job is cancelled only because its run or its caller was.
    is_decision boolean not null default true,
    -- True if the request took effect at once. False if the job was running or not stored yet: the leader then checks on it later.
    ended_job boolean not null default false,
    -- The bulk action that has made this request. It can be taken back, unless somebody else has cancelled the job too (`has_others`).
    bulk_action text,
    has_others boolean not null default false,
    primary key (subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index cancellation_recent on gaia.cancellation (requested_at);
create index cancellation_open on gaia.cancellation (requested_at) where not ended_job;
create index cancellation_bulk on gaia.cancellation (bulk_action, (subsystem || '/' || key)) where bulk_action is not null;

-- What is paused: a type, a subsystem, or '*' for the whole fleet. Workers read it when they start, when they are notified, and
-- every few seconds.
create table gaia.pause (
    scope text primary key,
    reason text not null default '',
    since timestamptz not null default now()
);
