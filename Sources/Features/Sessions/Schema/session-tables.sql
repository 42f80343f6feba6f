-- AI coding sessions: the pull workers of the subsystem 'session'. Triggers keep all tables but gaia.lesson in step with the backlog
-- and with the registrations: see session-functions.sql.

insert into gaia.subsystem (name, since, mode, is_remote, chooser) values ('session', null, 'fair', true, 'choose_task')
on conflict (name) do update set mode = 'fair', is_remote = true, chooser = excluded.chooser;
insert into gaia.pull_subsystem (name, attempts_max, claim_limit_ms, repeatable, is_built_in) values ('session', 3, 600000, true, true);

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
    id bigint generated always as identity primary key
);
create index preference_lesson on gaia.preference (lesson);
create index preference_worker on gaia.preference (worker);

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

-- What sessions have asked a person while they had a task.
create table gaia.task_question (
    key text not null references gaia.task on delete cascade,
    number bigint generated always as identity,
    session text not null,
    question text not null,
    answer text,
    -- The session that waits for the answer, even if it has given the task back. Null once it withdraws the question or asks another.
    worker bigint,
    primary key (key, number)
);
create index task_question_worker on gaia.task_question (worker) where worker is not null;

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
    ready_at timestamptz not null default now()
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
    id bigint generated always as identity primary key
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
    id bigint generated always as identity primary key
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index task_cursor_bucket on gaia.task_cursor (bucket, since, turn);
