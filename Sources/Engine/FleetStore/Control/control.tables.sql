-- What operators and services do to jobs: cancel, pause, resolve and retry them, one at a time or in bulk.
--
-- For example, this stops a job in any state, when the caller's transaction commits:
--   select gaia.cancel('api', 'order-17', 'the customer left');

-- Requests to cancel a job. Each claim reads this table, so a request that comes before its job cancels the job on arrival.
create table gaia.cancellation (
    subsystem text not null,
    key text not null,
    requested_at timestamptz not null default now(),
    reason text not null,
    -- True if a person or a service has asked to cancel this job. Only a retry that names the job overrides that. False if the request
    -- comes from the job's run or its caller.
    is_decision boolean not null default true,
    -- True if the request took effect at once. False if the job was running or absent: the leader then checks what becomes of it.
    ended_job boolean not null default false,
    primary key (subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index cancellation_recent on gaia.cancellation (requested_at);
create index cancellation_open on gaia.cancellation (requested_at) where not ended_job;

-- What is paused: a type, a subsystem, or '*' for the whole fleet. Workers read it when they start, when they are notified, and
-- every few seconds.
create table gaia.pause (
    scope text primary key,
    reason text not null default '',
    since timestamptz not null default now()
);

-- What operators did. The row is written before the action, so no action can happen without one.
create table gaia.operator_action (
    id bigint generated always as identity primary key,
    at timestamptz not null default now(),
    -- The name of the token.
    actor text not null,
    verb text not null,
    target text not null,
    -- Null if the process or its connection failed in between. The action may have happened or not.
    outcome text
);

create index operator_action_target on gaia.operator_action (target, id);
create index operator_action_age on gaia.operator_action (at);

-- The requests of the last day that have changed something, with their answers: see requests.functions.sql.
create table gaia.request (
    sender text not null,
    id text not null,
    -- SHA-256 hashes. `content`: what the request says. `scope`: the thing that it changes. `parent`: the thing that contains the scope.
    -- `effect`: the change that it makes. Two requests with the same effect cannot undo each other.
    content bytea not null,
    scope bytea,
    parent bytea,
    effect bytea not null,
    -- When its first copy was sent, by the sender's clock. `sent_at` is that time, or the time of arrival if that is earlier.
    claimed_at timestamptz not null,
    sent_at timestamptz not null,
    begun_at timestamptz not null default now(),
    -- Whether an older request of another sender is refused as late, if it arrives after this one.
    binds_others boolean not null default true,
    -- JSON. Null while a change that is not atomic is in progress, or if it was interrupted.
    answer text,
    primary key (sender, id)
);

create index request_scope on gaia.request (scope, claimed_at) where scope is not null;
create index request_parent on gaia.request (parent, claimed_at) where parent is not null;
create index request_age on gaia.request (sender, sent_at);

-- Retries, cancels or drops the jobs that match a filter: see bulk.functions.sql.
create table gaia.bulk_action (
    -- Random. After a restore, a sequence would repeat its ids, and a form that is still open could start the wrong action.
    id text primary key default left(md5(gen_random_uuid()::text), 12),
    verb text not null check (verb in ('retry', 'cancel', 'drop')),
    -- A `JobFilter`. Null if it named a person who is erased.
    filter jsonb,
    includes_cleanup boolean not null default false,
    -- For a retry: a JSON object whose members replace those of each payload.
    patch text,
    actor text not null,
    -- 'ready': it is counted, and waits to be started. 'failed': a retried job has failed again.
    state text not null default 'counting' check (state in ('counting', 'ready', 'abandoned', 'running', 'failed', 'done', 'stopped')),
    -- Before a cancel counts, the messages of these subsystems that were sent before `cutoff` are moved into the ledger: see `ReadDuty`.
    -- 'ordered' is the queue of the jobs with a group. `reading` tells people what it waits for.
    unread text[] not null default '{}',
    reading text,
    -- The action counts the jobs that were created before this time. When the last queue has been read, it is set to that moment.
    cutoff timestamptz not null default now(),
    search_cursor text not null default '',
    -- What was counted: the jobs with their types and states, and the other matches by gaia.bulk_objection.
    jobs bigint not null default 0,
    types text[] not null default '{}',
    states jsonb not null default '{}',
    left_alone jsonb not null default '{}',
    -- For a retry: up to 5 jobs for each member of `left_alone`, as SUBSYSTEM/KEY.
    examples jsonb not null default '{}',
    -- How many of the jobs have a subject that only begins with that of the filter.
    longer_subjects bigint not null default 0,
    -- A cancel or a drop would also cancel at least this many jobs that depend on the counted ones.
    downstream bigint not null default 0,
    -- Whether there were more jobs than one action takes.
    is_cut boolean not null default false,
    -- The message of cancelled jobs.
    reason text not null default 'cancelled by an operator',
    -- The jobs that it has acted on, and those that had changed since the count.
    changed bigint not null default 0,
    skipped bigint not null default 0,
    -- Whether a retry goes on past failures.
    continues boolean not null default false,
    -- What became of the retried jobs: see gaia.wave_verdict. Jobs are written as SUBSYSTEM/KEY.
    passed bigint not null default 0,
    failures bigint not null default 0,
    failed_job text,
    waves integer not null default 0,
    -- The jobs that the retry waits for.
    wave text[] not null default '{}',
    -- False once it has ended and its rows in gaia.bulk_job are deleted.
    has_rows boolean not null default true,
    created_at timestamptz not null default now(),
    changed_at timestamptz not null default now()
);
create index bulk_action_open on gaia.bulk_action (state) where has_rows;
create index bulk_action_age on gaia.bulk_action (created_at);

-- A line of the plan of a retry: see plans.functions.sql. The action is 'run', 'repeat', 'keep' or 'leave'.
-- If `step` is null, the line is about the job itself.
create type gaia.retry_line as (job text, step text, action text, reason text, other text);

-- The jobs that a bulk action has counted and not yet acted on, in its order.
create table gaia.bulk_job (
    action text not null,
    place bigint[] not null,
    subsystem text not null,
    key text not null,
    -- When the job was created or last retried. If that time has changed since the count, the action skips the job.
    since timestamptz not null,
    primary key (action, place, subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 10000);
