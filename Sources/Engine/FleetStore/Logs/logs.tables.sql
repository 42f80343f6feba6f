-- The logs of jobs.

-- What the attempts of a job have logged: see logs.queries.sql.
create table gaia.job_log (
    subsystem text not null,
    key text not null,
    -- The line's number across all attempts of the job. Lines that were dropped from a long log leave gaps.
    number bigint not null,
    -- The fencing token of the claim that wrote the line, and the line's number within that claim.
    token bigint not null,
    line bigint not null,
    at timestamptz not null,
    attempt integer not null,
    level text not null,
    text text not null,
    primary key (key, subsystem, number)
) with (autovacuum_vacuum_scale_factor = 0.02);
