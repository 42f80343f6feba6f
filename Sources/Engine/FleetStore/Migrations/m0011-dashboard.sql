-- The dashboard: who can sign in, what they did, and the replays that they started.

-- A token with a role belongs to a person, and works only on the dashboard. A token without one belongs to pull workers.
alter table gaia.access_token add column role text check (role in ('viewer', 'operator'));

-- The row is written before the action, so no action can happen without one.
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

-- The replay of discarded jobs with one cause, in growing waves. The leading dispatcher advances it.
create table gaia.group_replay (
    id bigint generated always as identity primary key,
    fingerprint text not null,
    actor text not null,
    -- Only jobs that were discarded before this time: the operator has not seen later ones.
    cutoff timestamptz not null,
    -- Null for all.
    jobs_max bigint check (jobs_max > 0),
    state text not null default 'running' check (state in ('running', 'done', 'failed', 'stopped')),
    waves integer not null default 0,
    replayed bigint not null default 0,
    -- The jobs of the last wave, and the one that failed again, as SUBSYSTEM/KEY.
    wave text[] not null default '{}',
    failed_job text,
    started_at timestamptz not null default now(),
    unique (fingerprint, cutoff)
);

create unique index group_replay_running on gaia.group_replay (fingerprint) where state = 'running';

-- The subsystems that have jobs, with one index lookup for each. With it, a search by key alone can use the primary key.
create recursive view gaia.job_subsystem (name) as
    (select subsystem from gaia.job order by subsystem limit 1)
    union all
    select j.subsystem
    from job_subsystem s
    cross join lateral (select subsystem from gaia.job where subsystem > s.name order by subsystem limit 1) j;
