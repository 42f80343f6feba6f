-- Gives the tables the columns, constraints and indexes of release 0.1.0. New columns come last until prerelease-end.sql has run.

-- Counters were identity columns. They keep their numbers. gaia.protect_counters replaces the default that we set here.
alter sequence gaia.worker_id rename to worker_id_seq;
alter sequence gaia.worker_id_seq owned by gaia.worker.id;
alter table gaia.migration alter id drop identity;
do $$
declare
    call constant text := 'nextval(';
    counter record;
    state record;
begin
    execute format('alter table gaia.worker alter id set default %s%L)', call, 'gaia.worker_id_seq');
    for counter in
        select attrelid::regclass as relation, attname, pg_get_serial_sequence(attrelid::regclass::text, attname) as sequence
        from pg_class join pg_attribute on attrelid = pg_class.oid
        where relnamespace in (select to_regnamespace(namespace) from gaia.migration) and relkind = 'r' and attidentity <> ''
    loop
        execute format('select last_value, is_called from %s', counter.sequence) into state;
        execute format('alter table %s alter %I drop identity', counter.relation, counter.attname);
        execute format('create sequence %s owned by %s.%I', counter.sequence, counter.relation, counter.attname);
        execute format('alter table %s alter %I set default %s%L)', counter.relation, counter.attname, call, counter.sequence);
        perform setval(counter.sequence, state.last_value, state.is_called);
    end loop;
end $$;

create type gaia.job_error as (kind text, code text, message text, attempt integer, worker text, at text, step text);
create type gaia.end_reason as enum ('expired', 'deadline', 'cycle', 'undecodable-step', 'not-needed', 'withdrawn', 'erased', 'other');
create domain gaia.headers as jsonb check (
    jsonb_typeof(value) = 'object' and not jsonb_path_exists(value, 'strict $.* ? (@.type() != "string")', silent => true));
create type gaia.new_job as (
    subsystem text, key text, type text, payload text, payload_hash bytea,
    reply_to text, correlation_id text, subject text, traceparent text, producer text, sender text, run text, headers jsonb,
    attempts_max integer, repeatable boolean, backoff text, deadline interval, expires_at timestamptz,
    priority integer, group_name text, group_skips boolean, debounce interval, debounce_max interval,
    state text, not_before timestamptz, queued_at timestamptz,
    token bigint, worker bigint, epoch integer, release text, errors jsonb);

alter table gaia.job
    add release text, add headers gaia.headers, add parent_subsystem text, add parent_key text, add parent_created_at timestamptz,
    add is_planned boolean not null default false, add planned_in text[], add has_own_run boolean not null default false,
    add sender gaia.short_string, add is_dropped boolean not null default false, add steps_begun integer not null default 0,
    add keeps_key boolean not null default false, add resumed_token bigint, add ends_as gaia.job_state, add ending_error jsonb,
    add ending_drops boolean not null default false, add ending_since timestamptz, add is_replayed boolean not null default false,
    add deferred_token bigint, add undos_doubted boolean not null default false;
create index job_parent on gaia.job ((parent_subsystem || '/' || parent_key)) where parent_key is not null;
create index job_called_in_run on gaia.job (run) where is_child and run is not null;
create index job_ending on gaia.job (ending_since) where ending_since is not null;

-- prerelease-values.sql adds the check of the states, when it has changed them.
alter table gaia.step
    drop constraint step_state_check, drop constraint step_kind_check,
    add constraint step_kind_check check (kind in ('step', 'sleep', 'signal', 'call', 'all', 'first')),
    add began integer not null default 0, add within text, add member_of text, add can_resume boolean not null default false,
    add undo text check (undo in ('on-cancel', 'on-failure')), add is_repeatable boolean not null default true,
    add is_in_doubt boolean not null default false, add keeps_key boolean not null default false,
    add is_skipped boolean not null default false, add is_waived boolean not null default false, add failures integer not null default 0,
    add failed_token bigint, add attempts_max integer, add backoff text, add is_rerun boolean not null default false;

alter table gaia.backlog
    add must_run_alone boolean not null default false, add roots text[] not null default '{}',
    add was_abandoned boolean not null default false;
drop index gaia.backlog_ready, gaia.backlog_taken;
create index backlog_ready on gaia.backlog (subsystem collate "C", subject, priority, type, roots, turn) where state = 'ready';
create index backlog_taken on gaia.backlog (subsystem collate "C", subject, priority, take_number) where taken_at is not null;
alter table gaia.backlog_clock add picks bigint not null default 0, add skip_at bigint not null default 0;
alter table gaia.lane
    add roots text[] not null default '{}', add must_run_alone boolean not null default false,
    drop constraint lane_pkey, add primary key (subject, subsystem, generation, priority, type, roots);
create index lane_alone on gaia.lane (subsystem) where must_run_alone and head is not null;
create index lane_left on gaia.lane (subsystem) where head is not null and roots <> '{}';

alter table gaia.bulk_action
    add takes_back text, add sender text, drop constraint bulk_action_verb_check,
    add constraint bulk_action_verb_check check (verb in ('retry', 'cancel', 'drop', 'run', 'wake', 'take-back'));
alter table gaia.bulk_job
    add is_child boolean not null default false, add follows_caller boolean not null default false,
    add is_dead_letter boolean not null default false;
create index bulk_job_key on gaia.bulk_job (key);
alter table gaia.cancellation add bulk_action text, add has_others boolean not null default false;
create index cancellation_bulk on gaia.cancellation (bulk_action, (subsystem || '/' || key)) where bulk_action is not null;
alter table gaia.run_cancellation add lifted_at timestamptz, add lift_seen_at timestamptz, add left_alone bigint[] not null default '{}';
alter table gaia.dead_letter add type text, add run text, add subject text, add reason text;
create index dead_letter_run on gaia.dead_letter (run, at) where run is not null;
alter table gaia.indeterminate_job add cause text not null default 'interrupted' check (cause in ('interrupted', 'undo', 'deploy'));
alter table gaia.indeterminate_job alter cause drop default;
create index indeterminate_job_cause on gaia.indeterminate_job (cause, subsystem, key);

alter table gaia.cron add headers gaia.headers, add sender text not null default 'sql';
alter table gaia.dependency add is_from_before boolean not null default false, add is_detached boolean not null default false;
alter table gaia.job_type
    add earlier_schemas text[] not null default '{}', drop constraint job_type_name_check,
    add constraint job_type_name_check check (
        name ~ '^[a-z][a-z0-9_-]*(\.[a-z][a-z0-9_-]*)*\.v[0-9]+$' and length(name) <= 120
        and length(split_part(name, '.', 1)) <= 40 and split_part(name, '.', 1) <> 'ordered');
alter table gaia.leader add payload_bytes_max integer;
alter table gaia.operator_action add target_kind text not null default 'other';
alter table gaia.outbox add not_before timestamptz;
alter table gaia.request add is_released boolean not null default false;
alter table gaia.subsystem add removing_until timestamptz;
alter table gaia.timeline add is_synchronous boolean not null default false, add is_orderly boolean not null default false;
alter table gaia.worker
    add gone_reason text check (gone_reason in ('left', 'lost')), add are_results_resent boolean not null default false, add roots jsonb;

create table gaia.decoding (
    name text collate "C" primary key, worker bigint not null, tries_alone integer not null default 0, at timestamptz not null default now()
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create table gaia.guarded_job (scope text primary key, is_internal boolean not null);
create table gaia.missing_output (
    subsystem text not null, key text not null, type text not null, at timestamptz not null default now(), primary key (subsystem, key));
create index missing_output_age on gaia.missing_output (at);
create table gaia.role_grant (role name primary key, grants text[] not null);
create table gaia.root (
    name text primary key, identity text, location text not null, unsupported text[] not null, is_default boolean not null,
    is_writable boolean not null, since timestamptz not null default now(), swept_at timestamptz not null default '-infinity');
create table gaia.type_with_undo (type text not null, id uuid not null default gen_random_uuid(), primary key (type, id));
create table gaia.uncounted_end (
    id uuid primary key default gen_random_uuid(), type text not null, state text not null
) with (autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create table gaia.unpublished (
    subsystem text not null, key text not null, reply_to text not null, correlation_id text not null,
    refused_at timestamptz not null default now(), tries integer not null default 0,
    due_at timestamptz default now() + interval '5 seconds', is_given_up boolean not null default false,
    primary key (key, subsystem, reply_to, correlation_id), constraint unpublished_time check (is_given_up = (due_at is null))
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.0, autovacuum_vacuum_threshold = 1000);
create index unpublished_due on gaia.unpublished (due_at);
create table gaia.used_key (hash bigint primary key, revision integer not null, deleted_at timestamptz not null default now());
create index used_key_age on gaia.used_key (deleted_at);
create table gaia.vanished (
    kind text not null check (kind in ('exchange', 'queue')), name text not null, at timestamptz not null, primary key (kind, name));

-- The schema 'subsystems'.
create table gaia.browser_sign_in (
    name text primary key, origins text[] not null, saved_at timestamptz not null default now(), expires_at timestamptz not null,
    content bytea not null);
alter table gaia.browser_sign_in enable row level security;
create policy only_writers on gaia.browser_sign_in using (has_table_privilege('gaia.browser_sign_in'::regclass, 'insert'));
