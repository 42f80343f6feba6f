-- Deadlines and expiries. Only a job that has one has a row. Lock the job before you change it.
--
-- For example, a job that is sent with the deadline 10 s has a row without times. Its first claim sets `deadline_at` and `expires_at`.

create table gaia.job_deadline (
    subsystem text not null,
    key text not null,
    -- deadline: the total time that the job can take, counted from its first claim. deadline_at: when that time ends.
    -- If you clear deadline_at, the next claim starts the time again.
    deadline interval,
    deadline_at timestamptz,
    -- When the leader checks whether to discard the job. Before the first claim this is the job's expiry, and after it the job's deadline.
    -- The leader clears the column after the check.
    expires_at timestamptz,
    -- The expiry that the job was sent with. A claim overwrites expires_at, so gaia.forget_starts restores that column from here.
    start_by timestamptz,
    primary key (key, subsystem)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02);
create index job_expiring on gaia.job_deadline (expires_at) where expires_at is not null;
