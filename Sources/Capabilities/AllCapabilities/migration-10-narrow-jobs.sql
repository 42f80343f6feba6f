-- Whatever only some jobs have moves from gaia.job into tables of its own. This needs a stopped fleet: see `Schema.firstRollingVersion`.
--
-- We drop columns and do not copy gaia.job, so the table keeps what users have added to it. No stored job becomes plain, because that
-- would write its row again. The expression `hashtextextended(key, hashtext(subsystem))` is gaia.key_hash.

-- The migrator has looked at the leases of workers. The leader has no such lease: it holds a lock, or behind a pooler it renews its term.
do $$
declare
    leader_name constant text := (
        select name from gaia.leader
        where is_leased and renewed_at > now() - interval '30 seconds' or exists (
            select from pg_locks
            where locktype = 'advisory' and granted and (classid, objid, objsubid) = (x'47414942'::integer::oid, 1::oid, 2)
              and database = (select oid from pg_database where datname = current_database())));
begin
    if leader_name is not null then
        raise exception 'this migration needs a stopped fleet, but the dispatcher ''%'' still leads', leader_name using errcode = 'GA100',
            hint = 'stop all Swift workers, dispatchers and web servers, and run gaia migrate again';
    end if;
end $$;

-- What depends on the old columns and types. The migrator applies the functions, views and triggers of all schemas afterwards.

drop trigger if exists job_attempt on gaia.job;
drop trigger if exists job_changed on gaia.job;
drop trigger if exists job_people on gaia.job;
drop trigger if exists job_stored on gaia.job;
drop index gaia.job_called_in_run, gaia.job_created, gaia.job_ending, gaia.job_expiring, gaia.job_kept, gaia.job_parent, gaia.job_people,
    gaia.job_run, gaia.job_run_recent;
alter table gaia.cron drop constraint cron_group_name_check, drop constraint cron_priority_check;

-- Without `cascade`, so that we drop nothing of a user's.
do $$
declare
    detail text;
begin
    drop function if exists gaia.insert_jobs, gaia.new_job, gaia.all_jobs_after, gaia.discarded_jobs_after, gaia.listed_jobs_after,
        gaia.subject_jobs_after, gaia.pull_claims_of, gaia.used_key_of;
    drop view if exists gaia.cron_status, gaia.searched_job, gaia.pull_claim, gaia.task_stage, gaia.open_question;
    drop type gaia.new_job;
exception when dependent_objects_still_exist then
    get stacked diagnostics detail = pg_exception_detail;
    raise exception 'the migration must replace an object that one of yours uses: %', detail using errcode = 'GA100',
        hint = 'drop yours, and run gaia migrate again';
end $$;

create type gaia.new_job as (
    subsystem text, key text, type text, payload text, options jsonb, producer text, sender text,
    state text, not_before timestamptz, queued_at timestamptz, is_normalised boolean, is_attached boolean, erased boolean
);
create type gaia.claimed_job as (
    subsystem text, key text, state text, attempt integer, attempts_max integer, token bigint, crashes smallint, finished_at timestamptz,
    error jsonb, deadline_at timestamptz, aged_from timestamptz, wait_us bigint, headers jsonb, has_steps boolean, run text,
    revisions jsonb, undo_reason text, place tid
);

-- The engine

create table gaia.job_deadline (
    subsystem text not null,
    key text not null,
    deadline interval,
    deadline_at timestamptz,
    expires_at timestamptz,
    start_by timestamptz,
    primary key (key, subsystem)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02);
insert into gaia.job_deadline
select subsystem, key, deadline, deadline_at, expires_at, start_by
from gaia.job where num_nonnulls(deadline, deadline_at, expires_at, start_by) > 0;
create index job_expiring on gaia.job_deadline (expires_at) where expires_at is not null;

create table gaia.job_revision (
    subsystem text not null,
    key text not null,
    revisions jsonb,
    keeps_key boolean not null default false,
    primary key (key, subsystem)
);
insert into gaia.job_revision select subsystem, key, revisions, keeps_key from gaia.job where revisions is not null or keeps_key;

create table gaia.job_people (
    subsystem text not null,
    key text not null,
    people bigint[] not null,
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
insert into gaia.job_people select subsystem, key, people from gaia.job where people is not null;
create index job_people_named on gaia.job_people using gin (people);

alter table gaia.wake add is_quiet boolean not null default false;

-- Lists by age, and retention

-- Retention visits each batch from its creation on, which is never later than the old `kept_from`. It then files the jobs that must stay.
-- So gaia.kept_job starts empty. A page of a search reads a whole batch, so the jobs of a large one get a row each.
create table gaia.job_batch (
    is_single boolean not null,
    created_at timestamptz not null,
    hash bigint not null,
    subsystem text not null,
    type text collate "C" not null,
    keys text[] not null,
    kept_as text collate "C" default 'details',
    primary key (is_single, created_at, hash)
) with (toast_tuple_target = 8160, autovacuum_vacuum_scale_factor = 0.02);
alter table gaia.job_batch alter keys set storage external;
insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
select cardinality(keys) = 1, created_at, hashtextextended(keys[1], hashtext(subsystem)), subsystem, type, keys
from (
    select created_at, subsystem, type, array_agg(key) as keys
    from (select created_at, subsystem, type, key, count(*) over (partition by created_at, subsystem, type) as size from gaia.job) job
    group by created_at, subsystem, type, case when size > 1000 then key end
) batch;
create index job_batch_type on gaia.job_batch (type, kept_as, created_at);

create table gaia.kept_job (
    subsystem text not null,
    key text not null,
    type text collate "C" not null,
    kept_as text collate "C" not null,
    kept_from timestamptz,
    reviews smallint not null default 0,
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index job_kept on gaia.kept_job (type, kept_as, kept_from) where kept_from is not null;

-- The backlog

create table gaia.job_order (
    subsystem text not null,
    key text not null,
    priority smallint not null default 0,
    group_name text,
    group_skips boolean not null default false,
    group_position bigint,
    debounce interval,
    debounce_max interval,
    replaced_by text,
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
insert into gaia.job_order
select subsystem, key, priority, group_name, group_skips, group_position, debounce, debounce_max, replaced_by
from gaia.job where priority <> 0 or group_skips or num_nonnulls(group_name, group_position, debounce, debounce_max, replaced_by) > 0;

-- Workflows

create table gaia.job_family (
    subsystem text not null,
    key text not null,
    created_at timestamptz not null,
    run text,
    is_cleanup boolean not null default false,
    outlived boolean not null default false,
    parent_subsystem text,
    parent_key text,
    parent_created_at timestamptz,
    is_planned boolean not null default false,
    planned_in text[],
    has_own_run boolean not null default false,
    has_own_subject boolean not null default false,
    is_called boolean not null default false,
    is_child boolean not null default false,
    primary key (key, subsystem)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);
insert into gaia.job_family
select subsystem, key, created_at, run, is_cleanup, outlived, parent_subsystem, parent_key, parent_created_at, is_planned, planned_in,
    has_own_run, has_own_subject, is_called, is_child
from gaia.job
where is_cleanup or outlived or is_planned or has_own_run or has_own_subject or is_called or is_child
   or num_nonnulls(run, parent_subsystem, parent_key, parent_created_at, planned_in) > 0;
create index job_run on gaia.job_family (run text_pattern_ops, created_at, subsystem, key) where run is not null;
create index job_run_recent on gaia.job_family (created_at, run) where run <> '';
create index job_parent on gaia.job_family ((parent_subsystem || '/' || parent_key)) where parent_key is not null;
create index job_called_in_run on gaia.job_family (run) where is_child and run is not null;

create table gaia.awaited_key (
    subsystem text not null,
    key text not null,
    since timestamptz not null default now(),
    check_at timestamptz not null default now(),
    primary key (key, subsystem)
) with (autovacuum_vacuum_scale_factor = 0.02);
insert into gaia.awaited_key (subsystem, key)
select distinct upstream_subsystem, upstream_key from gaia.dependency
where progress <> 'done' and not is_detached
  and not exists (select from gaia.job where subsystem = dependency.upstream_subsystem and key = dependency.upstream_key);
create index awaited_key_due on gaia.awaited_key (check_at);

-- Steps

create type gaia.ending_phase as enum ('stopping', 'undoing', 'replayed');
create table gaia.job_steps (
    subsystem text not null,
    key text not null,
    steps integer not null default 0,
    steps_started integer not null default 0,
    step_bytes bigint not null default 0,
    steps_begun integer not null default 0,
    waited_token bigint,
    resumed_token bigint,
    deferred_token bigint,
    steps_doubted boolean not null default false,
    undos_doubted boolean not null default false,
    ending gaia.ending_phase,
    ends_as text check (ends_as in ('succeeded', 'discarded', 'dropped', 'cancelled')),
    ending_error jsonb,
    ending_since timestamptz,
    primary key (key, subsystem),
    constraint job_steps_ending check ((ending is null) = (ends_as is null))
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02);
-- A job that has ended can still have `is_replayed` and `ending_drops`. They mean nothing without `ends_as`.
insert into gaia.job_steps
select subsystem, key, steps, steps_started, step_bytes, steps_begun, waited_token, resumed_token, deferred_token, steps_doubted,
    undos_doubted,
    case when ends_as is null then null when not is_undoing then 'stopping' when is_replayed then 'replayed' else 'undoing'
        end::gaia.ending_phase,
    case when ends_as = 'discarded' and ending_drops then 'dropped' else ends_as::text end, ending_error, ending_since
from gaia.job
where steps > 0 or steps_begun > 0 or steps_doubted or undos_doubted
   or num_nonnulls(waited_token, resumed_token, deferred_token, ends_as) > 0;
create index job_ending on gaia.job_steps (ending_since) where ending_since is not null;

-- The keys whose next job must not be plain

create table gaia.noted_key (
    hash bigint not null,
    reason text not null,
    noted_at timestamptz not null default now(),
    revision integer check ((revision is not null) = (reason = 'used')),
    primary key (hash, reason)
) with (autovacuum_vacuum_scale_factor = 0.02);
insert into gaia.noted_key (hash, reason, noted_at, revision) select hash, 'used', deleted_at, revision from gaia.used_key;
insert into gaia.noted_key (hash, reason)
select distinct hashtextextended(key, hashtext(subsystem)), reason
from (
    select subsystem, key, 'cancelled' from gaia.cancellation where not ended_job
    union all
    select subsystem, key, 'asked' from gaia.waiter
    where not exists (select from gaia.job where subsystem = waiter.subsystem and key = waiter.key)
    union all
    select subsystem, key, 'awaited' from gaia.awaited_key
) noted (subsystem, key, reason);
create index noted_key_age on gaia.noted_key ((reason collate "C"), noted_at);

-- Schedules

alter table gaia.cron add options jsonb not null default '{}';
update gaia.cron set options = jsonb_strip_nulls(jsonb_build_object(
    'reply_to', reply_to, 'correlation_id', correlation_id, 'headers', nullif(headers::jsonb, '{}'),
    'max_attempts', nullif(attempts_max, 0), 'backoff', backoff, 'deadline_ms', (extract(epoch from deadline) * 1000)::bigint,
    'expires_in_ms', (extract(epoch from expires_in) * 1000)::bigint, 'priority', nullif(priority, 0), 'group', group_name,
    'group_failure', case when group_skips then 'skip' end, 'debounce_ms', (extract(epoch from debounce) * 1000)::bigint,
    'debounce_max_ms', (extract(epoch from debounce_max) * 1000)::bigint));

-- The old columns

-- With a column, PostgreSQL would silently drop a user's index or constraint on it. So we look for all that depends on the columns.
do $$
declare
    moved record;
    detail text;
begin
    for moved in select relation::regclass, columns::name[] from (values
        ('gaia.job', '{deadline, deadline_at, expires_at, start_by, revisions, keeps_key, people, kept_as, kept_from, reviews, priority,
            group_name, group_skips, group_position, debounce, debounce_max, replaced_by, run, is_cleanup, outlived, parent_subsystem,
            parent_key, parent_created_at, is_planned, planned_in, has_own_run, has_own_subject, is_called, is_child, steps,
            steps_started, step_bytes, steps_begun, waited_token, resumed_token, deferred_token, steps_doubted, undos_doubted, ends_as,
            ending_error, ending_drops, ending_since, is_undoing, is_replayed}'),
        ('gaia.cron', '{headers, reply_to, correlation_id, attempts_max, expires_in, deadline, backoff, priority, group_name, group_skips,
            debounce, debounce_max}')
        ) listed (relation, columns)
    loop
        select format('the migration must remove the column %s.%s, but your %s uses it',
            moved.relation, attname, replace(pg_describe_object(classid, objid, 0), 'rule _RETURN on ', ''))
        into detail
        from pg_attribute join pg_depend on (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum)
        where attrelid = moved.relation and attname = any (moved.columns)
          -- The column's own default depends on it too, and since PostgreSQL 18 so does its `not null`.
          and (classid, objid) not in (
            select tableoid, oid from pg_attrdef where (adrelid, adnum) = (attrelid, attnum)
            union all
            select tableoid, oid from pg_constraint where conrelid = attrelid and contype = 'n');
        if found then
            raise exception '%', detail using errcode = 'GA100', hint = 'drop or change yours, and run gaia migrate again';
        end if;
        execute format('alter table %s drop %s', moved.relation, array_to_string(moved.columns, ', drop '));
    end loop;
    drop table gaia.used_key;
exception when dependent_objects_still_exist then
    get stacked diagnostics detail = pg_exception_detail;
    raise exception 'the migration must remove a table that one of your objects uses: %', detail using errcode = 'GA100',
        hint = 'drop yours, and run gaia migrate again';
end $$;

-- The primary key begins with `key`. Users' foreign keys depend on its index, and so can the replica identity. We set both again.
do $$
declare
    is_identity constant boolean := (select indisreplident from pg_index where indexrelid = 'gaia.job_pkey'::regclass);
    foreign_keys record;
    detail text;
begin
    select string_agg(format('alter table %s drop constraint %I;', conrelid::regclass, conname), ' ') as removal,
        string_agg(format('alter table %s add constraint %I %s;', conrelid::regclass, conname, pg_get_constraintdef(oid)), ' ') as addition,
        string_agg(pg_describe_object(tableoid, oid, 0), ', ') as names
    into foreign_keys from pg_constraint where contype = 'f' and conindid = 'gaia.job_pkey'::regclass and conparentid = 0;
    execute coalesce(foreign_keys.removal, '');
    alter table gaia.job drop constraint job_pkey, add primary key (key, subsystem);
    execute coalesce(foreign_keys.addition, '');
    if is_identity then
        alter table gaia.job replica identity using index job_pkey;
    end if;
exception when dependent_objects_still_exist or insufficient_privilege then
    get stacked diagnostics detail = pg_exception_detail;
    raise exception 'the migration must replace the primary key of gaia.job, which one of your objects uses: %',
        coalesce(nullif(detail, ''), foreign_keys.names)
        using errcode = 'GA100', hint = 'drop yours, run gaia migrate again, and then create it again';
end $$;

alter table gaia.job add is_normalised boolean not null default true, add is_plain boolean not null default false;
update gaia.job set is_normalised = false where payload_hash is null;
