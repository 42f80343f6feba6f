-- Workflows: jobs that wait for other jobs, and runs, which name the jobs of one pipeline.
--
-- For example, this job starts when api/a has succeeded. Until then it has an open row in gaia.dependency:
--   select gaia.enqueue_after('["api/a"]', 'api.request.v1', '{"url": "http://…"}', 'report');

-- One row for each job that a job waits for. Rows stay until the waiting job is deleted. There are no foreign keys: the upstream
-- job may not exist yet, and a key would add triggers to gaia.job.
create table gaia.dependency (
    subsystem text not null,
    key text not null,
    upstream_subsystem text not null,
    upstream_key text not null,
    -- False: the job waits for the upstream job to succeed. True: it waits until neither that job nor any job before it can run any
    -- more. With `on_failure`, it then runs only if something has failed.
    always boolean not null,
    on_failure boolean not null default false check (always or not on_failure),
    -- The job has called the upstream job, and waits in a step. Such a row is 'closed', and only carries the progress of the child.
    is_call boolean not null default false,
    -- The upstream job has enqueued this one, in the attempt with this token. The job waits until that job has succeeded, or has begun a
    -- wait. So no part of a plan runs before the whole plan exists. The row is then deleted.
    plan_token bigint,
    -- What the leader saw last. 'blocked': the upstream job needs an operator. 'closed': the job itself was cancelled.
    state text not null default 'waiting' check (state in ('waiting', 'blocked', 'met', 'closed')),
    -- The progress of the upstream job and of all jobs before it. gaia.progress_of relies on the alphabetical order of the first three.
    -- 'busy': one of them runs or can run.
    -- 'ignored': it was 'busy' when last seen, but no job needs to know, so the leader has stopped checking.
    -- 'stopped': none can run without an operator.
    -- 'done': all have succeeded.
    progress text not null default 'busy' check (progress in ('busy', 'ignored', 'stopped', 'done')),
    since timestamptz not null default now(),
    -- Whether the leader has checked that this row is not part of a cycle.
    acyclic boolean not null default false,
    primary key (subsystem, key, upstream_subsystem, upstream_key)
) with (autovacuum_vacuum_scale_factor = 0.02);
-- While the table is empty, the planner finds all indexes equally good. So some are on an expression, and only one fits each query.
create index dependency_upstream on gaia.dependency ((upstream_subsystem || '/' || upstream_key));
create index dependency_open on gaia.dependency (subsystem, key, upstream_subsystem, upstream_key)
    where state in ('waiting', 'blocked') or progress = 'busy';
create index dependency_progress on gaia.dependency ((subsystem || '/' || key), progress) where progress <> 'done';
create index dependency_on_failure on gaia.dependency ((subsystem || '/' || key)) where on_failure;
create index dependency_blocked on gaia.dependency (subsystem, key) where state = 'blocked';

-- Requests to cancel a run: see runs.functions.sql.
create table gaia.run_cancellation (
    -- SHA-256 of the name. So the request still applies after an erasure has removed the name.
    hash bytea primary key,
    run text,
    requested_at timestamptz not null default now(),
    reason text not null,
    includes_cleanup boolean not null,
    -- When the leader next looks at the stored jobs of the run, and the last job that it has seen in the current pass.
    sweep_at timestamptz not null default now(),
    swept_time timestamptz not null default '-infinity',
    swept_subsystem text not null default '',
    swept_key text not null default ''
);
create index run_cancellation_due on gaia.run_cancellation (sweep_at) where run is not null;
