-- What operators do to many jobs at once.
--
-- For example, an operator retries all jobs that match a filter. That is one row of gaia.bulk_action, which the leader works through.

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
