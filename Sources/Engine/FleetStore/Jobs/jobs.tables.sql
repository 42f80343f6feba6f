-- Jobs: one row for each idempotency key. This is the record of what has happened to each job. The broker only holds the messages that
-- are still to be delivered.
--
-- For example, a worker receives the message of api/order-17. Its claim inserts the row as 'running', with the token 1. When the handler
-- returns, the completion makes it 'succeeded'. A repeat of the message finds that row, and only gets the stored result.
--
-- Most jobs are *plain*: this row is all that the ledger knows of them. Whatever only some jobs have is in a table of its own, such as
-- gaia.job_deadline. Do not add a column, an index or a trigger here, because every job pays for it: see `gaia bench ledger`.

-- PostgreSQL parses a table's check constraints again for every statement, but it caches those of a domain. So gaia.job checks its values
-- only through domains. Only the tests add a table constraint, which checks the columns that each state needs: see `LedgerAssertions`.
create domain gaia.job_state as text check (
    value in ('scheduled', 'queued', 'running', 'retrying', 'succeeded', 'discarded', 'cancelled', 'indeterminate'));
create domain gaia.wait_reason as text check (value in ('jobs', 'step'));
-- An entry of gaia.job.errors: see gaia.last_error. `worker` is empty if the ledger wrote the entry itself.
create type gaia.job_error as (kind text, code text, message text, attempt integer, worker text, at text, step text);
-- Why a job has ended, as far as a rule depends on it: see gaia.why_ended. This is an enum, so that a misspelt reason is an error.
create type gaia.end_reason as enum ('expired', 'deadline', 'cycle', 'undecodable-step', 'not-needed', 'withdrawn', 'erased', 'other');
-- A text that fits into a property of an AMQP message.
create domain gaia.short_string as text check (octet_length(value) <= 255);
-- Named texts that travel beside a job's payload, such as {"tenant": "acme"}. gaia.check_headers has their limits.
create domain gaia.headers as jsonb check (
    jsonb_typeof(value) = 'object' and not jsonb_path_exists(value, 'strict $.* ? (@.type() != "string")', silent => true));

-- One row for each job. Its state and claim change with every attempt, so we index neither, and leave free space in each page. An update
-- can then stay on its page. To find the jobs that are due, we use gaia.scheduled_job.
create table gaia.job (
    subsystem text not null,
    key text not null,
    type text not null,
    state gaia.job_state not null,

    attempt integer not null default 0,
    -- The most attempts that the job gets. If the producer has set none, this is 0 until the first claim stores the type's default.
    attempts_max integer not null,
    -- The fencing token. It rises with each claim and is computed from the row, never from what a worker sends. After a
    -- failover or a restore it jumps: see gaia.token_floor.
    token bigint not null default 0,
    worker bigint,
    epoch integer,
    -- The release of the worker that claimed the job last. It is a copy, because a job is kept longer than the row of its worker.
    release text,
    -- How many workers died while they ran the job.
    crashes smallint not null default 0,
    -- True if the worker runs no other job during this attempt. After repeated crashes, that shows whether this job causes them.
    alone boolean not null default false,
    -- False if the job's effect must not be repeated: if its worker dies, the job becomes indeterminate.
    repeatable boolean not null default true,
    -- The producer's own backoff, such as 'exponential 1s 10m'.
    backoff text,

    -- The parameters as canonical JSON. A job enqueued from SQL keeps its original text until the dispatcher normalises it.
    payload text not null,
    -- A hash of the payload as it was sent, by which we still recognise a repeat when `payload` is emptied: see gaia.has_payload.
    payload_hash bytea,
    -- Null if it has none. A repeat must agree in the gaia.identifying_headers. With `details_removed`, these are gaia.hashed_headers.
    headers gaia.headers,
    reply_to gaia.short_string,
    correlation_id gaia.short_string,
    subject gaia.short_string,
    traceparent gaia.short_string,
    -- Who sent the job. From SQL this is 'sql', or 'sql ROLE' for an application.
    producer gaia.short_string,
    -- Whose grants apply while the job runs, if `producer` does not say that: see senders.functions.sql.
    sender gaia.short_string,

    created_at timestamptz not null default now(),
    -- What the job waits for: 'jobs' (its upstream jobs) or 'step' (a sleep, a signal or a child). Null if it waits only for a time.
    waits_for gaia.wait_reason,
    -- When a waiting job is due. 'infinity' if its wait has no time limit.
    not_before timestamptz,
    -- When a delayed job was first due.
    due_at timestamptz,
    -- When the job began to wait for its first attempt. If it came as a message, this is the publish time, or '-infinity' if unknown.
    queued_at timestamptz,
    -- When the first attempt was claimed. After an operator's retry, the next claim sets this and queued_at anew.
    -- It is null again if that claim is taken back before a handler has seen it.
    started_at timestamptz,
    -- When the job was last claimed.
    claimed_at timestamptz,
    -- The job's maximum age counts from here. The first claim and each finished step set it. A wait clears it until the next claim.
    aged_from timestamptz,
    -- When the job was last restarted after it had ended, as by an operator's retry: see gaia.restart_jobs.
    retried_at timestamptz,
    finished_at timestamptz,
    -- True if an operator has dropped this discarded job, or has resolved it as discarded. It then needs no more attention, and neither
    -- its group nor its dependents wait for a retry. A retry clears it.
    is_dropped boolean not null default false,
    -- When we last knew that the job had a message: the leader published it, or a worker reported holding it. The leader also sets this
    -- when it starts to check whether the message is lost. A claim clears it. See gaia.queue.
    message_seen_at timestamptz,

    -- A job that has succeeded has no output if retention has removed it, or if it could not be stored: see gaia.output_error.
    output text,
    -- The failed attempts: kind, code, message, attempt, worker, at. An entry that ended a running attempt also has gaia.claim_note.
    -- `step` names the step that the error has come from, or that an operator has resolved.
    errors jsonb not null default '[]',
    -- The progress that the handler last reported.
    progress jsonb,

    -- True if a person's data was erased from the payload. We then recognise a repeat with gaia.repeats_erased.
    erased boolean not null default false,
    -- True once retention has deleted the payload, output, steps and log. payload_hash then holds the old payload's gaia.content_hash.
    details_removed boolean not null default false,
    -- False until the dispatcher has checked and normalised the payload of a job from SQL. Until then nobody can claim the job.
    is_normalised boolean not null default true,
    -- False if something is attached to the job, such as a deadline, a waiter, a step or a dependent: see gaia.attach. It stays false.
    is_plain boolean not null default false,

    -- Most jobs have the same subsystem, so a search of the index is quicker if it compares their keys first.
    primary key (key, subsystem)
) with (fillfactor = 45, autovacuum_vacuum_scale_factor = 0.02, autovacuum_analyze_scale_factor = 0.05);

-- A claim compresses a large payload, and lz4 does that faster than the default method.
do $$
begin
    if (select 'lz4' = any (enumvals) from pg_settings where name = 'default_toast_compression') then
        alter table gaia.job alter payload set compression lz4, alter output set compression lz4;
    end if;
end $$;
-- It covers only jobs with a subject. An attempt changes none of its columns, so it does not update the index.
create index job_subject on gaia.job (subject text_pattern_ops, created_at, hashtextextended(key, hashtext(subsystem)))
    where subject is not null;

-- Lists the jobs by age, for searches and for retention. A row has the jobs of one type that one statement has stored. An index on
-- gaia.job would need an entry for each job instead. A row can still list a job that is deleted, until retention visits it.
create table gaia.job_batch (
    -- One transaction can store a million jobs one by one, all with the same time. The primary key sorts these as a search does.
    is_single boolean not null,
    -- The created_at of its jobs.
    created_at timestamptz not null,
    -- The gaia.key_hash of the first job that it was stored with.
    hash bigint not null,
    subsystem text not null,
    type text collate "C" not null,
    keys text[] not null,
    -- Which of the type's retention times applies to these jobs next. Null if retention has finished with this row. See gaia.batches_for.
    kept_as text collate "C" default 'details',
    primary key (is_single, created_at, hash)
) with (toast_tuple_target = 8160, autovacuum_vacuum_scale_factor = 0.02);
alter table gaia.job_batch alter keys set storage external;
create index job_batch_type on gaia.job_batch (type, kept_as, created_at);

-- A job that is about to be stored: see inserting.functions.sql.
create type gaia.new_job as (
    subsystem text, key text, type text, payload text, options jsonb, producer text, sender text,
    state text, not_before timestamptz, queued_at timestamptz, is_normalised boolean, is_attached boolean, erased boolean
);
