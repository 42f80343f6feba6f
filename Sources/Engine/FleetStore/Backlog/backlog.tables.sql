-- The backlog: jobs that wait in the ledger instead of the broker, so that the fleet can choose which starts next.
--
-- For example, one customer sends 10,000 jobs and another sends one. Each customer gets a lane, and the lanes share the free slots. So the
-- single job starts next.
--
-- No index begins with the subsystem unless a statement needs that. Otherwise a plan that was made for an empty table could read all rows
-- of a subsystem to find one.

create sequence gaia.backlog_position;

-- Jobs that wait in the ledger and not in the broker. A row takes the place of a message: it stays until its job has ended and the
-- result is published.
create table gaia.backlog (
    subsystem text not null,
    key text not null,
    type text not null,
    -- Empty for a job without a subject. All such jobs count as one subject.
    subject text not null,
    -- See gaia.backlog_priority.
    priority smallint not null,
    group_name text,
    -- 'new': it has its place in its group, and is not due yet. 'behind': it waits for an earlier job of its group.
    -- 'ready': a worker can take it. 'taken': a worker has it. 'away': it waits for `not_before`, or else for its scheduled row.
    -- 'limited': it waits for `limit_name`. 'blocked': it has failed, and holds up its group. 'replaced': a later job runs in its place.
    state text not null check (state in ('new', 'behind', 'ready', 'taken', 'away', 'limited', 'blocked', 'replaced')),
    -- The order of arrival.
    position bigint not null,
    -- The order in its lane: usually its position. Debounced jobs that replace each other all get the turn and `since` of the first.
    turn bigint not null,
    since timestamptz not null default now(),
    -- When it last became 'ready', or when its message was published.
    ready_at timestamptz not null default now(),
    -- It is debounced, and no worker has taken it yet.
    is_replaceable boolean not null default false,
    -- Set when the job that ran in its place has succeeded.
    replaced_by text,
    not_before timestamptz,
    -- The limit that its handler last found used up, and how many units it asked for.
    limit_name text,
    units double precision,
    -- Who has taken it, and with which request. `taken_at` identifies this delivery.
    worker bigint,
    epoch integer,
    request text,
    taken_at timestamptz,
    -- From gaia.backlog_position. Unlike `taken_at`, it rises even if the clock is set back. See gaia.skip_old_versions.
    take_number bigint,
    primary key (key, subsystem),
    constraint backlog_owner check (num_nonnulls(worker, epoch, request, taken_at) = case state when 'taken' then 4 else 0 end)
) with (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
create index backlog_ready on gaia.backlog (subsystem, subject, priority, type, turn) where state = 'ready';
create index backlog_worker on gaia.backlog (worker, request) where worker is not null;
create index backlog_taken on gaia.backlog (subsystem, subject, priority, take_number) where taken_at is not null;
-- The first job of each group. The index is unique, so that even a bug cannot make a group run two jobs at once.
create unique index backlog_first on gaia.backlog (group_name, subsystem)
    where group_name is not null and state not in ('new', 'behind', 'replaced');
create index backlog_behind on gaia.backlog (subsystem, group_name, position) where state in ('new', 'behind');
create index backlog_away on gaia.backlog (subsystem, not_before) where state = 'away';
create index backlog_limited on gaia.backlog (limit_name, subsystem, state, priority, subject, turn) where limit_name is not null;
create index backlog_blocked on gaia.backlog (subsystem, position) where state = 'blocked';
create index backlog_replaceable on gaia.backlog (group_name, subsystem) where is_replaceable;
create index backlog_replaced on gaia.backlog (turn) where state = 'replaced';
create index backlog_answered on gaia.backlog (subsystem) where replaced_by is not null;

-- A lane has the ready jobs of one subject, priority and type. Lanes that differ only in their type have the same pass.
create table gaia.lane (
    subsystem text not null,
    subject text not null,
    priority smallint not null,
    type text not null,
    -- No ready job has an earlier turn. Null if the lane is empty.
    head bigint,
    -- The seconds for which the subject has used slots, divided by its weight. Running jobs count up to `charged_at`.
    pass double precision not null,
    charged_at timestamptz not null,
    -- Set while a limit of the subject is used up. 'infinity': until one of its jobs ends.
    opens_at timestamptz,
    -- Always equal to the generation in the subsystem's gaia.backlog_clock.
    generation bigint not null,
    primary key (subject, subsystem, generation, priority, type)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
create index lane_open on gaia.lane (subsystem, type, generation desc, priority desc, pass, head)
    where head is not null and opens_at is null;
-- For gaia.choose_oldest_jobs. Every head is above 0: the condition differs from that of lane_open, so that no other statement uses this.
create index lane_oldest on gaia.lane (subsystem, type, generation, priority desc, head) where head > 0 and opens_at is null;
create index lane_closed on gaia.lane (subsystem, opens_at) where opens_at is not null;
create index lane_empty on gaia.lane (subsystem, generation, charged_at) where head is null;

-- A subject with the weight 2 gets twice the slot time of one without a row.
create table gaia.subject_weight (
    subsystem text not null,
    subject text not null,
    weight double precision not null check (weight between 0.01 and 1000),
    primary key (subject, subsystem)
);

-- Counts the limits that were removed or opened. So gaia.sweep_backlog notices one that came and went between two of its rounds.
create sequence gaia.limit_removal;

-- One row for each limit that 'limited' jobs wait for.
create table gaia.limit_wait (
    subsystem text not null,
    name text not null,
    -- When a pick next checks whether the limit has room.
    opens_at timestamptz not null,
    -- The jobs that were made ready use the limit's rate until then.
    paid_until timestamptz not null,
    -- Subjects take turns at the limit. This is the subject whose job was made ready last.
    last_subject text not null default '',
    primary key (name, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index limit_wait_due on gaia.limit_wait (subsystem, opens_at);

-- One row for each subsystem that has used the backlog.
create table gaia.backlog_clock (
    -- Without deduplication, the index keeps the order that gaia.clock_of needs.
    subsystem text primary key with (deduplicate_items = off),
    -- A lane with a lower pass is raised to this one when it competes. So a subject cannot save up slot time while it has no jobs.
    pass double precision not null default 0,
    picked_at timestamptz,
    -- For gaia.skip_old_versions: the generation of all lanes, a bound that no taken job's `take_number` is below, and the number of
    -- picks until both are raised.
    generation bigint not null default 0,
    oldest_take bigint not null default 0,
    picks_left integer not null default 0,
    -- The highest token of a job that has left its group. Later claims in groups get higher ones.
    token bigint not null default 0,
    -- For gaia.sweep_backlog: the limits that it saw last, and how far it has checked the blocked jobs.
    limits_hash text,
    swept_position bigint not null default 0,
    -- For gaia.break_group_cycles: the last group that it has checked, and when it goes on.
    checked_group text not null default '',
    check_at timestamptz not null default '-infinity'
) with (fillfactor = 50);
