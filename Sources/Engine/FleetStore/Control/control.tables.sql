-- The record of the requests that change something, and of what operators have done.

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
    -- Whom the line is about, as in gaia.job_people: see gaia.people_of_target. Null if release 0.1.0 has written it.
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
