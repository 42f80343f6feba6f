-- The subsystems and job types that the fleet knows.

-- name: rememberTypes
-- Stores the types that a program has handlers for. If programs differ, the one that started last wins. So the stored types
-- follow an upgrade, and also a rollback. See also `SQL.jobTypes`.
-- $1 subsystems, $2 types, $3 summaries, $4 schemas, $5 attempts at most, $6 timeout of an attempt in ms, $7 repeatable
with subsystems as (
    insert into gaia.subsystem (name)
    select distinct served from unnest($1::text[]) served
    where not exists (select from gaia.known_subsystem where name = served) order by served
    on conflict (name) do update set since = now()
)
insert into gaia.job_type as stored (name, summary, schema, attempts_max, timeout_ms, repeatable)
select name, summary, schema, attempts_max,
    -- If remote workers run the type, the program only checks its payloads, so its timeout does not apply.
    case when not exists (select from gaia.subsystem where subsystem.name = split_part(reported.name, '.', 1) and is_remote)
        then timeout_ms end, repeatable
from unnest($2::text[], $3::text[], $4::text[], $5::int4[], $6::int8[], $7::bool[])
    as reported (name, summary, schema, attempts_max, timeout_ms, repeatable)
order by name
on conflict (name) do update
set summary = excluded.summary, schema = excluded.schema, attempts_max = excluded.attempts_max,
    timeout_ms = excluded.timeout_ms, repeatable = excluded.repeatable
where (stored.summary, stored.schema, stored.attempts_max, stored.timeout_ms, stored.repeatable)
    is distinct from (excluded.summary, excluded.schema, excluded.attempts_max, excluded.timeout_ms, excluded.repeatable);

-- name: knownTypes
-- The names of all known subsystems and types.
-- $1 at most, of each
(select name, false as is_type, mode = 'fair' as is_fair from gaia.known_subsystem order by name limit $1)
union all
(select name, true, false from gaia.job_type order by name limit $1);

-- name: jobTypes
-- Lists the known types. We take each schema from the newest live worker that handles the type, if there is one, because gaia.job_type
-- may still have the schema of a release that no longer runs.
-- $1 at most
with live as materialized (
    select distinct on (handler.key) handler.key as name, handler.value as schema
    from (
        select distinct on (types_hash) id, types from gaia.worker
        where state <> 'gone' and lease_until > now() order by types_hash, id desc
    ) newest, jsonb_each_text(newest.types) handler
    order by handler.key, newest.id desc
), schemas as materialized (
    select jsonb_object_agg(name, schema) as by_name from live
)
select name, summary, coalesce((select by_name from schemas) ->> name, schema) as schema, attempts_max, timeout_ms, repeatable
from gaia.job_type order by name limit $1;

-- name: otherHandlers
-- Returns the schemas that other releases have for a type, so that a worker can compare them with its own. We read them from the live
-- workers, and also from gaia.job_type, because the newest worker may be restarting right now.
-- $1 type; and of the worker that asks: $2 its schema for the type (null if it has no handler), $3 its release, $4 its version
with releases as materialized (
    select distinct on (types_hash, release, version) types, release, version
    from gaia.worker
    where state <> 'gone' and lease_until > now()
)
select types ->> $1::text as schema, true as is_live
from releases
where types ->> $1::text is not null and (types ->> $1::text, release, version) is distinct from ($2::text, $3::text, $4::text)
union all
select schema, false from gaia.job_type where name = $1::text and schema is distinct from $2::text;

-- name: needsSubsystem
-- Finds what still uses a subsystem. Returns one worker that serves it, one schedule, one waiting job and one intake, or null for each.
-- $1 subsystem
select
    (select name from gaia.worker where state <> 'gone' and mode <> 'intake' and $1 = any (subsystems) order by id limit 1) as worker,
    (select name from gaia.cron where split_part(type, '.', 1) = $1 order by name limit 1) as schedule,
    coalesce(
        (select key from gaia.scheduled_job where subsystem = $1 order by key limit 1),
        (select key from gaia.backlog where subsystem = $1 limit 1),
        (select key from gaia.open_dependency where subsystem = $1 order by key limit 1),
        (select key from gaia.indeterminate_job where subsystem = $1 order by key limit 1)) as job,
    (select name from gaia.worker where state <> 'gone' and mode = 'intake' and $1 = any (subsystems) and lease_until > now() limit 1) as intake;

-- name: forgetTypes
-- Removes a type, or a subsystem with all its types. The subsystem's row in gaia.backlog_clock stays, so its groups never reuse a token.
-- $1 name
with subsystems as (
    delete from gaia.subsystem where name = $1 returning 1
), weights as (
    delete from gaia.subject_weight where subsystem = $1
), types as (
    delete from gaia.job_type where name = $1 or split_part(name, '.', 1) = $1 returning 1
)
select (select count(*) from subsystems) + (select count(*) from types) as forgotten;

-- name: subsystemSetMode
-- Sets a subsystem's mode. If remote workers serve the subsystem, we refuse any mode but 'fair'.
-- $1 subsystem, $2 mode
with changed as (
    insert into gaia.subsystem (name, mode) values ($1, $2)
    on conflict (name) do update set mode = excluded.mode where excluded.mode = 'fair' or not subsystem.is_remote
    returning 1
)
select exists (select from changed) as is_set, pg_notify('gaia_control', '')::text as notified;

-- name: subsystemRecords
-- $1 at most
select name, mode, is_remote, chooser from gaia.subsystem order by name limit $1;

-- name: subsystemServeDirectly
-- Switches a subsystem from remote workers to Swift workers, which then pick the jobs that wait in its backlog.
-- $1 subsystem
with changed as (
    update gaia.subsystem set is_remote = false where name = $1 and is_remote
)
select pg_notify('gaia_control', '')::text;

-- name: subsystemRemoving
-- $1 subsystem, $2 for how many ms, or null to end the mark
update gaia.subsystem set removing_until = now() + gaia.from_ms($2::int8) where name = $1;

-- name: subsystemFairSchedule
-- Returns a schedule of this subsystem whose jobs have a priority or a group, and so need the mode 'fair'.
-- $1 subsystem
select name from gaia.cron where split_part(type, '.', 1) = $1 and (priority <> 0 or group_name is not null) order by name limit 1;

-- name: knownSubsystems
select name from gaia.known_subsystem order by name;
