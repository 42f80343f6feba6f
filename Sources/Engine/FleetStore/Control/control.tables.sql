-- What operators do to jobs, one at a time or in bulk, and the record of it.
--
-- For example, an operator retries all jobs that match a filter. That is one row of gaia.bulk_action, which the leader works through.

-- The audit log of operators' actions. We write the row before we act, so no action goes unrecorded.
create table gaia.operator_action (
    id bigserial primary key,
    at timestamptz not null default now(),
    -- The name of the access token that the operator used.
    actor text not null,
    verb text not null,
    target text not null,
    -- What the target is, if a page treats it specially: 'run', 'bulk_action', 'lock', or a kind that a feature has added.
    target_kind text not null default 'other',
    -- Null if the process or its connection failed before it stored the outcome. Then we cannot tell whether the action happened.
    outcome text,
    -- Whom the line is about, as in gaia.job.people: see gaia.people_of_target. Null if release 0.1.0 has written it.
    people bigint[]
);

create index operator_action_target on gaia.operator_action (target, id);
create index operator_action_age on gaia.operator_action (at);

-- Remembers for a day each request that changed something, so that a repeat gets the same answer. See requests.functions.sql.
create table gaia.request (
    sender text not null,
    id text not null,
    -- SHA-256 hashes. `content`: what the request says. `scope`: the thing that it changes. `parent`: the thing that contains the scope.
    -- `effect`: the change that it makes. Two requests with the same effect cannot undo each other.
    content bytea not null,
    scope bytea,
    parent bytea,
    effect bytea not null,
    -- `claimed_at`: when the sender says that it first sent the request. `sent_at`: the same time, but never later than the arrival.
    claimed_at timestamptz not null,
    sent_at timestamptz not null,
    begun_at timestamptz not null default now(),
    -- True if the request has failed without an answer, so that its sender can repeat it at once.
    is_released boolean not null default false,
    -- We refuse a conflicting request that was sent before this one but arrives after it. If true, that applies to all senders.
    -- If false, it applies only to this request's sender.
    binds_others boolean not null default true,
    -- The answer as JSON. Null while a change that takes several transactions is in progress, or if it was interrupted.
    answer text,
    -- The target and the people of its line under Activity, because the answer can name them. `people` is null as there.
    target text,
    people bigint[],
    primary key (sender, id)
);

create index request_scope on gaia.request (scope, claimed_at) where scope is not null;
create index request_parent on gaia.request (parent, claimed_at) where parent is not null;
create index request_age on gaia.request (sender, sent_at);

-- Each row is one action that retries, cancels, drops, runs or wakes all jobs that match a filter: see bulk.functions.sql.
create table gaia.bulk_action (
    -- The id is random. After a restore, a sequence would repeat ids, and a web form that is still open could start the wrong action.
    id text primary key default left(md5(gen_random_uuid()::text), 12),
    verb text not null check (verb in ('retry', 'cancel', 'drop', 'run', 'wake', 'take-back')),
    -- For a 'take-back': the cancel that it takes back. That selects its jobs, and `filter` is only a copy.
    takes_back text,
    -- Selects the jobs: a `JobFilter` as JSON. We set it to null when it names an erased person.
    filter jsonb,
    includes_cleanup boolean not null default false,
    -- For a retry: a JSON object whose members replace those of each payload.
    patch text,
    -- Who has written the patch. It becomes the sender of the patched jobs: see senders.functions.sql.
    sender text,
    actor text not null,
    -- 'ready': the jobs are counted, and an operator can start the action. 'failed': a retried job has failed again.
    state text not null default 'counting' check (state in ('counting', 'ready', 'abandoned', 'running', 'failed', 'done', 'stopped')),
    -- We can count only jobs that are in the ledger. So `ReadDuty` first moves the messages sent before `cutoff` into the ledger.
    -- `unread`: the queues still to read, each a subsystem or 'ordered' (jobs with a group). `reading`: why we wait, for the operator.
    unread text[] not null default '{}',
    reading text,
    -- The action counts only jobs created before this time. We move it to the present when the last queue in `unread` has been read.
    cutoff timestamptz not null default now(),
    search_cursor text not null default '',
    -- The result of the count. `jobs`: how many jobs to act on. `types`: their types. `states`: how many of them are in each state.
    -- `left_alone`: how many matching jobs we exclude, for each reason.
    jobs bigint not null default 0,
    types text[] not null default '{}',
    states jsonb not null default '{}',
    left_alone jsonb not null default '{}',
    -- For a retry and a take-back: up to 5 example jobs for each reason in `left_alone`, as SUBSYSTEM/KEY.
    examples jsonb not null default '{}',
    -- Counts the jobs whose subject matches the filter only as a prefix, such as 'anna' for the filter 'ann'.
    longer_subjects bigint not null default 0,
    -- A cancel or a drop would also cancel at least this many jobs that depend on the counted ones.
    downstream bigint not null default 0,
    -- True if more jobs matched than the limit for one action, so some were left out.
    is_cut boolean not null default false,
    -- The error message that a cancel stores in each job.
    reason text not null default 'cancelled by an operator',
    -- `changed` counts the jobs that the action has acted on. `skipped` counts those it left out because they changed after the count.
    changed bigint not null default 0,
    skipped bigint not null default 0,
    -- If true, a bulk retry continues even when retried jobs fail again.
    continues boolean not null default false,
    -- A retry runs its jobs in growing batches, and `waves` counts these batches. `passed` and `failures` count the retried jobs that
    -- `BulkProgress` has rated as passed and as failed. `failed_job` names one of the latest failures, as SUBSYSTEM/KEY.
    passed bigint not null default 0,
    failures bigint not null default 0,
    failed_job text,
    waves integer not null default 0,
    -- The jobs of the current batch whose outcome is still open, as SUBSYSTEM/KEY. The next batch waits for them.
    wave text[] not null default '{}',
    -- False once the action has ended and we have deleted its rows in gaia.bulk_job.
    has_rows boolean not null default true,
    created_at timestamptz not null default now(),
    changed_at timestamptz not null default now()
);
create index bulk_action_open on gaia.bulk_action (state) where has_rows;
create index bulk_action_age on gaia.bulk_action (created_at);

-- The jobs that a bulk action has counted and must still act on. It takes them in the order of `place`.
create table gaia.bulk_job (
    action text not null,
    place bigint[] not null,
    subsystem text not null,
    key text not null,
    -- When the job was created or last retried. If that time has changed since the count, the action skips the job.
    since timestamptz not null,
    -- is_child: a call has created the job. follows_caller: the action also cancels one of its callers. See sparing.functions.sql.
    is_child boolean not null default false,
    follows_caller boolean not null default false,
    -- True if only the job's message existed at the count, as a dead letter.
    is_dead_letter boolean not null default false,
    primary key (action, place, subsystem, key)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 10000);
create index bulk_job_key on gaia.bulk_job (key);
