-- The backlog: jobs that wait in the ledger instead of the broker, so that the fleet can choose which starts next.
--
-- For example, one customer sends 10,000 jobs and another sends one. Each customer gets a queue of its own, called a lane. The lanes share
-- the workers' free slots, so the single job starts next.
--
-- An index here starts with `subsystem` only if a statement needs that. While the table is empty, PostgreSQL can choose such an index to
-- look up a single job. It would keep that plan as the table grows, and read all rows of the subsystem for each lookup.

-- Jobs that wait in the ledger and not in the broker. A row takes the place of a message: it stays until its job has ended and the
-- result is published.
create table gaia.backlog (
    subsystem text not null,
    key text not null,
    type text not null,
    -- The job's subject, or empty if it has none. All jobs without a subject share the slots as if they were one subject.
    subject text not null,
    -- Higher values start first: see gaia.backlog_priority.
    priority smallint not null,
    -- True if the job's worker must run no other job: see gaia.must_run_alone.
    must_run_alone boolean not null default false,
    group_name text,
    -- 'new': the job has a place in its group, but is not due yet. 'behind': it waits for an earlier job of its group. 'ready': a worker
    -- can take it. 'taken': a worker has it. 'away': it waits until `not_before`, or, if that is null, until the leader stages it.
    -- 'limited': it waits for `limit_name`. 'blocked': it has failed, and holds up its group. 'replaced': a later job runs in its place.
    state text not null check (state in ('new', 'behind', 'ready', 'taken', 'away', 'limited', 'blocked', 'replaced')),
    -- The order of arrival.
    position bigint not null,
    -- `turn` sorts a subject's jobs, and usually equals `position`. `since` is when the job began to wait here. A debounced job inherits
    -- both from the first job that it replaces.
    turn bigint not null,
    since timestamptz not null default now(),
    -- When the job last became 'ready'. For a new job that was ready as soon as it arrived, this is when its message was published.
    ready_at timestamptz not null default now(),
    -- True for a debounced job that no worker has taken yet. A later job of its group can still replace it.
    is_replaceable boolean not null default false,
    -- For a 'replaced' job: the key of the job that ran in its place. It is set once that job has succeeded.
    replaced_by text,
    not_before timestamptz,
    -- `limit_name` is the limit that the job's handler last found used up. `units` is how many units the handler asked it for.
    limit_name text,
    units double precision,
    -- Set only while 'taken': the worker, its epoch, and the id of its request for jobs. `taken_at` tells this delivery from later ones.
    worker bigint,
    epoch integer,
    request text,
    taken_at timestamptz,
    -- gaia.backlog_clock.picks when the job was taken. Unlike `taken_at`, it rises even if the clock is set back.
    take_number bigint,
    -- The roots that the job needs, sorted. If it writes to `data`, they are {data,data:rw}. We only learn them when a worker that lacks
    -- one has picked the job: see gaia.leave.
    -- It also has the names of the job's rows in gaia.resource.
    roots text[] not null default '{}',
    -- True if the leader has taken the job back from a worker. Its payload may have crashed that worker: see gaia.decoding.
    was_abandoned boolean not null default false,
    primary key (key, subsystem),
    constraint backlog_owner check (num_nonnulls(worker, epoch, request, taken_at) = case state when 'taken' then 4 else 0 end)
) with (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
-- Statements that need backlog_ready or backlog_taken must say `subsystem collate "C" = ...`, which the primary key cannot answer. After an
-- ANALYZE of the empty table, PostgreSQL prefers the index with the fewest levels. These two have wide entries, so it could otherwise read
-- the whole primary key for each pick.
create index backlog_ready on gaia.backlog (subsystem collate "C", subject, priority, type, roots, turn) where state = 'ready';
create index backlog_worker on gaia.backlog (worker, request) where worker is not null;
create index backlog_taken on gaia.backlog (subsystem collate "C", subject, priority, take_number) where taken_at is not null;
-- Finds the job that is at the front of each group. The index is unique, so that even a bug cannot make a group run two jobs at once.
create unique index backlog_first on gaia.backlog (group_name, subsystem)
    where group_name is not null and state not in ('new', 'behind', 'replaced');
create index backlog_behind on gaia.backlog (subsystem, group_name, position) where state in ('new', 'behind');
create index backlog_away on gaia.backlog (subsystem, not_before) where state = 'away';
create index backlog_limited on gaia.backlog (limit_name, subsystem, state, priority, subject, turn) where limit_name is not null;
create index backlog_blocked on gaia.backlog (subsystem, position) where state = 'blocked';
create index backlog_replaceable on gaia.backlog (group_name, subsystem) where is_replaceable;
create index backlog_replaced on gaia.backlog (turn) where state = 'replaced';
create index backlog_answered on gaia.backlog (subsystem) where replaced_by is not null;

-- A lane is a queue of the ready jobs with one subject, priority, type and list of roots. Lanes with the same subject and priority share
-- one value of `pass`.
create table gaia.lane (
    subsystem text not null,
    subject text not null,
    priority smallint not null,
    type text not null,
    -- Where to start reading the lane: none of its ready jobs has a lower `turn` in gaia.backlog. Null if the lane is empty.
    head bigint,
    -- The seconds of slot time that the subject has used, divided by its weight. The lowest value goes next. It includes the time of
    -- running jobs up to `charged_at`.
    pass double precision not null,
    charged_at timestamptz not null,
    -- While the subject's limit is used up, the lane is closed until this time. 'infinity' means until one of the subject's jobs ends.
    opens_at timestamptz,
    -- Always equal to `generation` in gaia.backlog_clock. We raise both now and then, so that index scans skip old row versions.
    generation bigint not null,
    roots text[] not null default '{}',
    -- As in gaia.backlog. Jobs that must run alone never share a lane with others, because they start before all others.
    must_run_alone boolean not null default false,
    primary key (subject, subsystem, generation, priority, type, roots)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
create index lane_open on gaia.lane (subsystem, type, generation desc, priority desc, pass, head)
    where head is not null and opens_at is null;
-- `head > 0` selects the same rows as `head is not null`. Only gaia.choose_oldest_jobs asks that way, so no other query uses this index.
create index lane_oldest on gaia.lane (subsystem, type, generation, priority desc, head) where head > 0 and opens_at is null;
create index lane_closed on gaia.lane (subsystem, opens_at) where opens_at is not null;
create index lane_left on gaia.lane (subsystem) where head is not null and roots <> '{}';
create index lane_alone on gaia.lane (subsystem) where must_run_alone and head is not null;
create index lane_empty on gaia.lane (subsystem, generation, charged_at) where head is null;

-- Each subject's share of the slots. A subject with weight 2 gets twice the slot time of a subject with the default weight of 1.
create table gaia.subject_weight (
    subsystem text not null,
    subject text not null,
    weight double precision not null check (weight between 0.01 and 1000),
    primary key (subject, subsystem)
);

-- One row for each limit that 'limited' jobs wait for.
create table gaia.limit_wait (
    subsystem text not null,
    name text not null,
    -- When gaia.pick next checks whether the limit lets more jobs start.
    opens_at timestamptz not null,
    -- We make waiting jobs ready only as fast as the limit's rate allows. The jobs released so far use up that rate until this time.
    paid_until timestamptz not null,
    -- Subjects take turns at the limit. This is the subject whose job was made ready last.
    last_subject text not null default '',
    primary key (name, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index limit_wait_due on gaia.limit_wait (subsystem, opens_at);

-- The state that picks and sweeps keep between calls. There is one row for each subsystem that has used the backlog.
create table gaia.backlog_clock (
    -- gaia.clock_of looks for the newest row version at the end of this index. Deduplication would disturb that order.
    subsystem text primary key with (deduplicate_items = off),
    -- The minimum for gaia.lane.pass, a subject's used slot time. We raise lower values to it, so an idle subject cannot save up time.
    pass double precision not null default 0,
    picked_at timestamptz,
    -- How many picks have taken jobs.
    picks bigint not null default 0,
    -- These three let index scans skip old row versions. `generation` is that of all current lanes. No taken job has a `take_number` below
    -- `oldest_take`. When `picks` reaches `skip_at`, gaia.skip_old_versions raises `generation` and `oldest_take`.
    generation bigint not null default 0,
    oldest_take bigint not null default 0,
    skip_at bigint not null default 0,
    -- The highest fencing token of any job that has left its group. Later claims of jobs in groups get higher tokens.
    token bigint not null default 0,
    -- For gaia.sweep_backlog. `limits_hash` shows it whether a limit has changed. `swept_position` is the last blocked job that it checked.
    limits_hash text,
    swept_position bigint not null default 0,
    -- The last group that gaia.break_group_cycles has checked, and when it checks the next ones.
    checked_group text not null default '',
    check_at timestamptz not null default '-infinity'
) with (fillfactor = 50);

-- Numbers jobs in the order of their arrival, for gaia.backlog and for gaia.job_order.group_position.
create sequence gaia.backlog_position;
