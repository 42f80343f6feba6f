-- What the ledger knows about a key beyond the job that has it.
--
-- For example, you cancel api/order-17 before it is sent. That notes its key, so the claim of its message looks for the cancellation.

-- The keys whose next job is not plain. The short claim looks only here, and leaves such a job to the general one.
create table gaia.noted_key (
    -- From gaia.key_hash, because a key can contain a person's id. If two keys have the same hash, a job is treated so without need.
    hash bigint not null,
    -- 'cancelled': there is a request to cancel the job. 'awaited': another job waits for it. 'asked': a client waits for its result.
    -- 'used': see `revision`.
    reason text not null,
    noted_at timestamptz not null default now(),
    -- A deleted job with this key may have run steps. Services can remember the idempotency keys of those steps, so the steps of the next
    -- job get this suffix. That job cannot choose the suffix itself: if a failover loses its row, it must get the same one again.
    revision integer check ((revision is not null) = (reason = 'used')),
    primary key (hash, reason)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index noted_key_age on gaia.noted_key ((reason collate "C"), noted_at);

-- The jobs that send other idempotency keys to services than their own key says. Lock the job before you change its row.
create table gaia.job_revision (
    subsystem text not null,
    key text not null,
    -- When a retry gives a step a new idempotency key, its random suffix is kept here: {"label": 518302941}. The name '' means the job.
    -- If an earlier job had this key, the name '/' has the suffix of all steps without one of their own: see gaia.noted_key.
    revisions jsonb,
    -- The job ran with an earlier payload, and was not refused. So no correction gives the job itself a new idempotency key.
    keeps_key boolean not null default false,
    primary key (key, subsystem)
);
