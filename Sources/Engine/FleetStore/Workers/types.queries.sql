-- The subsystems and job types that the fleet knows.

-- name: rememberTypes :count
-- null: @timeouts_ms[]
-- Stores the types that a program has handlers for. If programs differ, the one that started last wins. So the stored types
-- follow an upgrade, and also a rollback. See also `SQL.jobTypes`.
with subsystems as (
    insert into gaia.subsystem (name)
    select distinct served from unnest(@subsystems::text[]) served
    where not exists (select from gaia.known_subsystem where name = served) order by served
    on conflict (name) do update set since = now()
)
insert into gaia.job_type as stored (name, summary, schema, attempts_max, timeout_ms, repeatable)
select name, summary, schema, attempts_max,
    -- If remote workers run the type, the program only checks its payloads, so its timeout does not apply.
    case when not exists (select from gaia.subsystem where subsystem.name = split_part(reported.name, '.', 1) and is_remote)
        then timeout_ms end, repeatable
from unnest(@types::text[], @summaries::text[], @schemas::text[], @attempts_max::int4[], @timeouts_ms::int8[], @repeatable::bool[])
    as reported (name, summary, schema, attempts_max, timeout_ms, repeatable)
order by name
on conflict (name) do update
set summary = excluded.summary, schema = excluded.schema, attempts_max = excluded.attempts_max,
    timeout_ms = excluded.timeout_ms, repeatable = excluded.repeatable,
    earlier_schemas = (array_remove(stored.schema || stored.earlier_schemas, excluded.schema))[1:8],
    schema_times = gaia.schema_times_after(stored, excluded.schema), rolled_back = gaia.rolled_back_after(stored, excluded.schema)
where (stored.summary, stored.schema, stored.attempts_max, stored.timeout_ms, stored.repeatable)
    is distinct from (excluded.summary, excluded.schema, excluded.attempts_max, excluded.timeout_ms, excluded.repeatable);

-- name: knownTypes :many
-- The names of all known subsystems and types.
-- The limit applies to each of the two.
(select name, false as is_type, mode = 'fair' as is_fair from gaia.known_subsystem order by name limit @limit)
union all
(select name, true, false from gaia.job_type order by name limit @limit);

-- name: jobTypes :many
-- Lists the known types. We take each schema from the newest live worker that handles the type, if there is one, because gaia.job_type
-- may still have the schema of a release that no longer runs.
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
from gaia.job_type order by name limit @limit;

-- name: otherHandlers :many
-- null: @schema, @release
-- Returns the schemas that other releases have for a type, so that a worker can compare them with its own. We read them from the live
-- workers, and also from gaia.job_type, because the newest worker may be restarting right now.
-- @schema, @release and @version are those of the worker that asks. @schema is null if it has no handler for the type.
with releases as materialized (
    select distinct on (types_hash, release, version) types, release, version
    from gaia.worker
    where state <> 'gone' and lease_until > now()
)
select types ->> @type::text as schema, true as is_live
from releases
where types ->> @type::text is not null
  and (types ->> @type::text, release, version) is distinct from (@schema::text, @release::text, @version::text)
union all
select schema, false from gaia.job_type where name = @type::text and schema is distinct from @schema::text;

-- name: schemaHistory :many
-- The schemas that workers have had for these types. For each type, the latest comes first.
select job_type.name, version.schema
from gaia.job_type, unnest(job_type.schema || job_type.earlier_schemas) with ordinality as version (schema, position)
where job_type.name = any (@types::text[])
order by job_type.name, version.position;

-- name: typeReleases :many
-- The schemas that the fleet remembers for a type, and those of its live workers.
select schema, min(since) as since, bool_or(is_live) as is_live, bool_or(is_last_started) as is_last_started,
    bool_or(is_rolled_back) as is_rolled_back
from (
    select known.schema, known.since, false as is_live, known.schema = job_type.schema as is_last_started,
        gaia.text_hash(known.schema) = any (job_type.rolled_back) as is_rolled_back
    from gaia.job_type, gaia.type_schemas(job_type) known where name = @type::text
    union all
    -- A worker registers before it stores its types.
    select types ->> @type::text, (extract(epoch from now()) * 1000)::int8, true, false, false
    from (select distinct on (types_hash) types from gaia.worker where state <> 'gone' and lease_until > now()) live
    where types ->> @type::text is not null
) releases
group by schema;

-- name: subsystemSetMode :one
-- Sets a subsystem's mode. If remote workers serve the subsystem, we refuse any mode but 'fair'.
with changed as (
    insert into gaia.subsystem (name, mode) values (@subsystem, @mode)
    on conflict (name) do update set mode = excluded.mode where excluded.mode = 'fair' or not subsystem.is_remote
    returning 1
)
select exists (select from changed) as is_set, pg_notify('gaia_control', '')::text as _notified;

-- name: subsystemRecords :many
-- returns: SubsystemRecord
select name, mode, is_remote, chooser from gaia.subsystem order by name limit @limit;

-- name: subsystemServeDirectly :count
-- Switches a subsystem from remote workers to Swift workers, which then pick the jobs that wait in its backlog.
with changed as (
    update gaia.subsystem set is_remote = false where name = @subsystem and is_remote
)
select pg_notify('gaia_control', '')::text;

-- name: subsystemRemoving :count
-- null: @span_ms
-- Marks a subsystem as being removed for @span_ms. Null ends the mark.
update gaia.subsystem set removing_until = now() + gaia.from_ms(@span_ms::int8) where name = @subsystem;

-- name: knownSubsystems :many
select name from gaia.known_subsystem order by name;
