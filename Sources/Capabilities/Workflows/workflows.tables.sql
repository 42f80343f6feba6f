-- Workflows: jobs that wait for other jobs, and runs, which name the jobs of one pipeline.
--
-- For example, this job starts when api/a has succeeded. Until then it has an open row in gaia.dependency:
--   select gaia.enqueue_after('["api/a"]', 'api.request.v1', '{"url": "http://…"}', 'report');

-- Each row says that a job waits for another job, its upstream job. Rows stay until the waiting job is deleted. We use no foreign keys:
-- the upstream job may not exist yet, and a foreign key would add triggers to gaia.job.
create table gaia.dependency (
    subsystem text not null,
    key text not null,
    upstream_subsystem text not null,
    upstream_key text not null,
    -- False: the job waits for the upstream job to succeed. True: it waits until the upstream job and all jobs before that have ended or
    -- are stuck, whatever their outcome. With `on_failure`, the job then runs only if one of them has failed.
    always boolean not null,
    on_failure boolean not null default false check (always or not on_failure),
    -- True if the upstream job is a child that a step of this job has called. The row is then always 'closed', and only tracks `progress`.
    is_call boolean not null default false,
    -- Set if the upstream job enqueued this job: the fencing token of the attempt that did so. This job waits until the upstream job
    -- succeeds or waits in a step, and then we delete the row. So none of the jobs that an attempt enqueues starts before all exist.
    plan_token bigint,
    -- What the leader found at its last check. 'waiting': not met yet. 'blocked': the upstream job needs an operator. 'met': this row no
    -- longer holds up the job. 'closed': the row no longer matters, for example because the waiting job was cancelled.
    state text not null default 'waiting' check (state in ('waiting', 'blocked', 'met', 'closed')),
    -- The progress of the upstream job and of all jobs before it. gaia.progress_of relies on 'busy' < 'ignored' < 'stopped' as text.
    -- 'busy': one of them runs or can run.
    -- 'ignored': it was 'busy' when last seen, but no job needs to know, so the leader has stopped checking.
    -- 'stopped': none can run without an operator.
    -- 'done': all have succeeded.
    progress text not null default 'busy' check (progress in ('busy', 'ignored', 'stopped', 'done')),
    since timestamptz not null default now(),
    -- Whether the leader has checked that this row is not part of a cycle.
    acyclic boolean not null default false,
    -- True if the parent of the upstream job has added this row, with `before`. If it withdraws that job, we delete the row.
    is_from_before boolean not null default false,
    -- True if this job has ended, and retention has deleted the upstream job since. A new job with that key is then no concern of this one.
    is_detached boolean not null default false,
    primary key (subsystem, key, upstream_subsystem, upstream_key)
) with (autovacuum_vacuum_scale_factor = 0.02);
-- On an empty table, the planner can pick the wrong index and keep that plan. So we index expressions: each query then fits only one index.
create index dependency_upstream on gaia.dependency ((upstream_subsystem || '/' || upstream_key));
create index dependency_open on gaia.dependency (subsystem, key, upstream_subsystem, upstream_key)
    where state in ('waiting', 'blocked') or progress = 'busy';
create index dependency_progress on gaia.dependency ((subsystem || '/' || key), progress) where progress <> 'done';
create index dependency_on_failure on gaia.dependency ((subsystem || '/' || key)) where on_failure;
create index dependency_blocked on gaia.dependency (subsystem, key) where state = 'blocked';

-- The keys of upstream jobs that were not stored when the leader looked. Each has a note in gaia.noted_key, with the reason 'awaited'.
-- Only the leader writes these rows and their notes: see watching.functions.sql.
create table gaia.awaited_key (
    subsystem text not null,
    key text not null,
    since timestamptz not null default now(),
    -- When the leader looks again whether the job has arrived, and whether another job still waits for it.
    check_at timestamptz not null default now(),
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index awaited_key_due on gaia.awaited_key (check_at);
