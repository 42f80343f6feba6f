-- What the leader knows of each subsystem's queue in the broker.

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
    lost_jobs bigint not null default 0,
    -- When a worker last reported that it holds messages from this queue whose jobs it has not claimed.
    held_at timestamptz
);

-- The leader's last measurement of each subsystem's queue, for autoscaling. An empty queue has no row. See `DemandSample`.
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
