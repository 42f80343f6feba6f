-- What learners do, who struggles, and what teachers do about it. See docs/how-to/usability.md.
--
-- The order of locks: consent, members by class and learner, their events and progress, alerts.

-- Batches wait in the backlog, so that one class can pass the batches of others: see usability.choose_lane.
insert into gaia.subsystem (name, since, mode) values ('usability', null, 'fair') on conflict (name) do update set mode = 'fair';

-- The first event of a class creates it.
create table usability.class (
    -- A word of event topics, so it has no dots.
    id text collate "C" primary key check (id ~ '^[A-Za-z0-9_@:|-]{1,100}$'),
    title text,
    -- A name for people, which gives no access. Without a teacher, alerts escalate at once.
    teacher text,
    -- The score from which a learner is struggling. It is the floor of usability.alert_threshold.
    threshold double precision not null default 0.7 check (threshold between 0.5 and 0.95),
    -- The alerts in an hour. usability.alert_threshold has the rules.
    budget double precision not null default 12 check (budget between 0.01 and 10000),
    -- The most alerts that wait for the teacher, counted over all classes of that teacher.
    alerts_max integer not null default 5 check (alerts_max between 1 and 1000),
    escalate_after interval not null default '3 minutes' check (escalate_after > '0'),
    -- Null while most of the class does nothing: the teacher is talking, or the app is down. Then nobody counts as idle.
    working_since timestamptz
);
create index class_teacher on usability.class (teacher);

-- It has only a hash of the learner's id, because a refusal outlasts the deletion of the learner's data.
create table usability.consent (
    learner_hash bytea primary key,
    is_granted boolean not null,
    at timestamptz not null default now()
);

-- A learner in a class. Each batch updates the row, so the indexes have only columns that rarely change.
create table usability.member (
    class text collate "C" not null references usability.class,
    learner text collate "C" not null,
    -- From the latest events.
    name text,
    lesson text collate "C",
    item text collate "C",
    active_at timestamptz not null default 'epoch',
    -- The detector's input: LearnerHistory.bytes.
    history bytea not null default '',
    -- The detector's output.
    state text not null default 'away'
        check (state in ('working', 'some_trouble', 'struggling', 'system_slow', 'finished', 'away')),
    since timestamptz not null default now(),
    score double precision not null default 0,
    reason text,
    -- Whether this episode has had its alert.
    has_alert boolean not null default false,
    -- When the last episode with an alert ended. The cool-down counts from then.
    ended_at timestamptz not null default 'epoch',
    -- When a teacher last closed an alert. Earlier events are no evidence any more.
    cleared_at timestamptz not null default 'epoch',
    helped_at timestamptz,
    -- Added to the threshold of the class. Each false alarm raises it.
    threshold_raise double precision not null default 0,
    primary key (class, learner)
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.05);
create index member_learner on usability.member (learner);
create index member_present on usability.member (class, learner) where state <> 'away';

-- The schema of TimescaleDB; null without it.
create function usability.timescale() returns regnamespace language sql stable
return (select extnamespace from pg_extension where extname = 'timescaledb');

-- Events, with one chunk or partition for each day (UTC).
do $$
begin
    execute $table$
        create table usability.event (
            at timestamptz not null,
            duration_ms integer,
            wait_ms integer,
            learner text collate "C" not null,
            id text collate "C" not null,
            class text collate "C" not null,
            lesson text collate "C" not null,
            item text collate "C",
            kind text not null,
            answer text,
            target text,
            session text,
            skill text,
            app text not null,
            primary key (learner, at, id)
        ) $table$ || case when usability.timescale() is null then 'partition by range (at)' else '' end;
    if usability.timescale() is not null then
        execute format($call$
            select %s.create_hypertable(
                'usability.event', 'at', chunk_time_interval => interval '1 day', create_default_indexes => false)
            $call$, usability.timescale());
    end if;
end
$$;

-- The items that a learner has answered or struggled with.
create table usability.progress (
    class text collate "C" not null,
    lesson text collate "C" not null,
    item text collate "C" not null,
    learner text collate "C" not null,
    at timestamptz not null default now(),
    -- The time for the first answer, and whether it was wrong.
    duration_ms integer,
    is_wrong boolean,
    has_struggled boolean not null default false,
    primary key (class, lesson, item, learner)
);
create index progress_item on usability.progress (lesson, item, at);

-- The title of an item, as a learner saw it. Apps can vary their questions, and no learner must change what is shown about another.
create table usability.item_title (
    class text collate "C" not null,
    lesson text collate "C" not null,
    item text collate "C" not null,
    learner text collate "C" not null,
    title text not null,
    at timestamptz not null,
    primary key (class, lesson, item, learner),
    foreign key (class, learner) references usability.member on delete cascade
);

-- How long the learners of all classes take for an item: median and median absolute deviation of ln(milliseconds).
create table usability.cohort (
    lesson text collate "C" not null,
    item text collate "C" not null,
    answers integer not null,
    median double precision,
    deviation double precision,
    at timestamptz not null,
    primary key (lesson, item)
);

--   queued ─▶ open ─▶ escalated ─▶ acknowledged ─▶ ended ─▶ helped │ false_alarm
--
-- An alert can skip states, and goes back only if an answer is undone or it must make room. It is queued while its teacher has too many
-- others, and ended if the struggle is over before a teacher closes it.
create table usability.alert (
    id bigserial primary key,
    class text collate "C" not null,
    learner text collate "C" not null,
    lesson text collate "C",
    item text collate "C",
    state text not null default 'queued'
        check (state in ('queued', 'open', 'escalated', 'acknowledged', 'ended', 'helped', 'false_alarm')),
    score double precision not null,
    -- At most three, the strongest first: [{signal, text, strength, events: [{id, at, kind, item, answer, target, duration_ms}]}].
    reasons jsonb not null,
    created_at timestamptz not null default now(),
    -- False if it began with a request for help.
    uses_budget boolean not null default true,
    opened_at timestamptz,
    acknowledged_at timestamptz,
    closed_at timestamptz,
    -- Who last acknowledged or closed it.
    teacher text,
    -- What the teacher did.
    intervention text check (length(intervention) <= 500),
    -- Whether the learner has asked for help. Then it is no guess: it comes first, and is never queued.
    has_asked boolean not null generated always as (reasons @> '[{"signal": "help_request"}]') stored,
    -- Whether the learner does far worse than usual. Such an alert comes next, and can send another back to the queue.
    is_stuck boolean not null generated always as (reasons @> '[{"signal": "stuck"}]') stored,
    -- What the closing answer has replaced: {state, teacher, member: {COLUMN: value}}.
    before_answer jsonb,
    -- What followed. After help, it is set when five minutes have passed.
    outcome text check (outcome in ('recovered', 'struggled_again', 'left', 'unknown')),
    foreign key (class, learner) references usability.member on delete cascade,
    constraint alert_closed check ((closed_at is not null) = (state in ('ended', 'helped', 'false_alarm')))
);
create unique index alert_active on usability.alert (class, learner) where closed_at is null;
create index alert_class on usability.alert (class, id);
create index alert_budget on usability.alert (class, created_at) where uses_budget;
create index alert_learner on usability.alert (learner, class, id);
create index alert_outcome_due on usability.alert (closed_at) where state = 'helped' and outcome is null;

create table usability.rating (
    learner text collate "C" not null,
    -- The key of the job.
    id text collate "C" not null,
    at timestamptz not null default now(),
    class text collate "C" not null,
    lesson text collate "C" not null,
    app text not null,
    rating smallint not null check (rating between 1 and 5),
    comment text,
    primary key (learner, id)
);
create index rating_class on usability.rating (class, lesson, at);

create table usability.snapshot (
    class text collate "C" not null,
    at timestamptz not null,
    -- {LEARNER: {state, lesson, item, card, score, reason}} from usability.learner_state, without those who are away.
    learners jsonb not null,
    -- [{lesson, item, learners, struggled}] for the lessons that they work on.
    heat jsonb not null,
    primary key (class, at)
);
create index snapshot_age on usability.snapshot (at);

-- One row: the progress of the periodic work.
create table usability.upkeep (
    is_only boolean primary key default true check (is_only),
    ticked_at timestamptz not null default 'epoch',
    -- The last review job, and since when no worker has run one. It waits behind all recent events, so it shows their delay.
    review_key text,
    review_due_at timestamptz,
    pruned_at timestamptz not null default now()
);
insert into usability.upkeep default values;

-- With usability.metrics off, only the ids of events are kept, so that a repeat is not counted twice.
create table usability.event_id (
    learner text collate "C" not null,
    at timestamptz not null,
    id text collate "C" not null,
    primary key (learner, at, id)
);
create index event_id_age on usability.event_id (at);
