-- The options that decide when a job starts in the backlog. Only a job with a priority, a group or a debounce has a row, and such a job
-- must wait in the backlog. Unlike its row in gaia.backlog, this one stays as long as the job does. Lock the job before you change it.

create table gaia.job_order (
    subsystem text not null,
    key text not null,
    priority smallint not null default 0,
    group_name text,
    -- True if the later jobs of the group still run after this job has failed for good.
    group_skips boolean not null default false,
    -- The position that the job had in its group when it failed or was cancelled. A retry puts the job back in that position.
    group_position bigint,
    -- A debounced job starts when no newer job has joined its group for `debounce`, but is delayed by at most `debounce_max`.
    debounce interval,
    debounce_max interval,
    -- If a newer debounced job has replaced this one, the key of that job.
    replaced_by text,
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
