-- AI coding sessions: the pull workers of the subsystem 'session'. Triggers keep all tables but gaia.lesson in step with the backlog
-- and with the registrations: see session-functions.sql.

insert into gaia.subsystem (name, since, mode, is_remote, chooser) values ('session', null, 'fair', true, 'choose_task')
on conflict (name) do update set mode = 'fair', is_remote = true, chooser = excluded.chooser;
insert into gaia.pull_subsystem (
    name, attempts_max, claim_limit_ms, repeatable, is_built_in, on_claim, on_report, describer, waiting_lister)
values ('session', 3, 600000, true, true, 'announce_tasks', 'receive_task_report', 'describe_task', 'asking_tasks');

-- A lesson groups tasks. It needs a row only to have a title or to be closed.
create table gaia.lesson (
    name text primary key,
    title text not null default '',
    closed boolean not null default false
);

create table gaia.session (
    worker bigint primary key references gaia.pull_worker on delete cascade,
    capabilities text[] not null
);

-- The lessons that a session prefers: its own, which has no hours, and others at certain hours of the day. The rows of a session that is
-- gone stay until the leader's next `SQL.sessionsTidy`, so readers must check that the session lives.
create table gaia.preference (
    worker bigint not null references gaia.session on delete cascade,
    lesson text not null,
    starts time,
    ends time,
    zone text,
    id bigserial primary key
);
create index preference_lesson on gaia.preference (lesson, (starts is null));
create index preference_worker on gaia.preference (worker);

-- Finds the sessions that have a capability, without reading the others. Its rows stay as long as those of gaia.preference.
create table gaia.capability (
    worker bigint not null references gaia.session on delete cascade,
    name text not null,
    id bigserial primary key
);
create index capability_name on gaia.capability (name);
create index capability_worker on gaia.capability (worker);

-- What the payload of a task says about who gets it. The row is deleted with its job.
create table gaia.task (
    key text primary key,
    lesson text,
    title text not null,
    capabilities text[] not null,
    -- Each path begins and ends with a slash. So two tasks overlap if a path of one begins with a path of the other.
    paths text[] not null,
    -- The last notes of the sessions that worked on it.
    notes jsonb not null default '[]'
) with (fillfactor = 70);
create index task_lesson on gaia.task (lesson);

-- What sessions have asked a person about a task. A question outlives its session, and only attempts of this task get its answer.
create table gaia.task_question (
    -- A person answers by this number, so the answer cannot reach a question that was asked later.
    number bigserial primary key,
    key text not null references gaia.task on delete cascade,
    session text not null,
    -- The fencing token of the last claim that has asked it. That claim does not expire while the question is open.
    token bigint not null,
    question text not null,
    asked_at timestamptz not null default now(),
    -- It stays 'open' if its task fails or is cancelled, because the task can be retried: see gaia.open_question.
    state text not null default 'open' check (state in ('open', 'answered', 'withdrawn')),
    answer text
);
create index task_question_key on gaia.task_question (key, number);
create unique index task_question_open on gaia.task_question (key) where state = 'open';

-- One row for each task that is 'ready' in the backlog.
create table gaia.ready_task (
    key text primary key,
    -- The hash of the next four columns, and of whether it has paths. A session that can take one task of a bucket can take all, unless
    -- their paths are not free or their subjects are at a limit. So a claim compares buckets and not tasks.
    bucket uuid not null,
    priority smallint not null,
    lesson text,
    capabilities text[] not null,
    -- The session that could not finish this task. Others get it first.
    last_worker bigint,
    subject text not null,
    -- From gaia.fold_path, as in the tables below.
    paths text[] not null,
    -- The paths and all directories above them.
    prefixes text[] not null,
    -- When the task was first due, its place among tasks with the same time, and when it last became ready.
    since timestamptz not null,
    turn bigint not null,
    ready_at timestamptz not null default now(),
    -- As in gaia.backlog. Such a task has a priority that other tasks cannot have, so it never shares a bucket with them.
    must_run_alone boolean not null default false
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index ready_task_bucket on gaia.ready_task (bucket, since, turn);

-- The claims of tasks whose start was announced with an event. The event for the end of a claim repeats the details.
create table gaia.task_claim (
    key text primary key,
    worker bigint not null,
    details jsonb not null
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);

-- The paths of the tasks that are 'taken' in the backlog.
create table gaia.used_path (
    path text collate "C" not null,
    key text not null,
    id bigserial primary key
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index used_path_path on gaia.used_path (path);
create index used_path_key on gaia.used_path (key);

-- A cache: each task of the bucket before this position overlaps with one of these paths. While all of them are used or reserved, a
-- claim begins its search here. Rows are written under the lock of the backlog, and can be deleted at any time.
create table gaia.task_cursor (
    bucket uuid not null,
    since timestamptz not null,
    turn bigint not null,
    paths text[] not null,
    created_at timestamptz not null default now(),
    id bigserial primary key
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index task_cursor_bucket on gaia.task_cursor (bucket, since, turn);
