-- Pull workers: their subsystems and their leases.

-- name: subsystemLock :count
-- Keeps Swift workers from starting until this transaction ends: see gaia.check_worker_mode. The bytes of the lock class spell "GAIW".
select pg_advisory_xact_lock(x'47414957'::integer, 0)::text;

-- name: subsystemPull :optional
-- null: @attempts_max, @claim_limit_ms, @repeatable
-- Follows `SQL.subsystemLock`. Lets pull workers serve a subsystem, or changes its settings. Null keeps a setting. If a Swift worker serves
-- the subsystem, it changes nothing and returns that worker's name.
with serving as (
    select name from gaia.worker where state <> 'gone' and mode = 'push' and @name = any (subsystems) limit 1
), switched as (
    insert into gaia.subsystem (name, mode, is_remote)
    select @name, 'fair', true where not exists (select from serving)
    on conflict (name) do update set mode = 'fair', is_remote = true
    returning name
), stored as (
    insert into gaia.pull_subsystem as kept
    select name, coalesce(@attempts_max::int4, 10), coalesce(@claim_limit_ms::int8, 600000), coalesce(@repeatable::bool, true)
    from switched
    on conflict (name) do update
    set attempts_max = coalesce(@attempts_max::int4, kept.attempts_max),
        claim_limit_ms = coalesce(@claim_limit_ms::int8, kept.claim_limit_ms),
        repeatable = coalesce(@repeatable::bool, kept.repeatable)
)
select name from serving;

-- name: subsystemList :many
-- The subsystems that pull workers serve, without those that a command is about to remove.
select name, attempts_max, claim_limit_ms, repeatable from gaia.pull_subsystem join gaia.subsystem using (name)
where is_remote and (removing_until > now()) is not true order by name;

-- name: pullCheck :one
-- null: @epoch
-- Fails unless the principal owns the worker, has its grants, and the epoch has not ended. With a null epoch, any will do.
select name, slots from gaia.check_pull_worker(@principal, @scopes, @worker, @epoch);

-- name: pullRegister :one
-- returns: WorkerEpoch
-- @schemas: by type. @workers_max: the most workers of a principal.
select id as worker, epoch
from gaia.register_pull_worker(
    the_principal => @principal, scopes => @scopes, the_profile => @profile::jsonb, the_types => @schemas::jsonb, lease_ms => @lease_ms,
    workers_max => @workers_max);

-- name: pullTypes :count
-- null: @attempts_max[], @repeatable[], @backoffs[], @timeouts_ms[]
-- Makes the types of a registration known, like `SQL.rememberTypes`. Settings that a type leaves out come from its subsystem. A type
-- does not become repeatable while a live worker has registered it as not repeatable.
insert into gaia.job_type as known (name, summary, schema, backoff, attempts_max, timeout_ms, repeatable)
select given.name, summary, schema, given.backoff, coalesce(given.attempts_max, defaults.attempts_max), timeout_ms,
    defaults.repeatable and given.repeatable is not false
        and given.name <> all (array(select distinct jsonb_array_elements_text(profile -> 'unrepeatable') from gaia.live_pull_worker))
from unnest(
        @names::text[], @summaries::text[], @schemas::text[], @attempts_max::int4[], @repeatable::bool[], @backoffs::text[],
        @timeouts_ms::int8[])
    as given (name, summary, schema, attempts_max, repeatable, backoff, timeout_ms)
join gaia.pull_subsystem defaults on defaults.name = split_part(given.name, '.', 1)
order by given.name
on conflict (name) do update
set summary = excluded.summary, schema = excluded.schema, attempts_max = excluded.attempts_max, timeout_ms = excluded.timeout_ms,
    repeatable = excluded.repeatable, backoff = excluded.backoff,
    earlier_schemas = (array_remove(known.schema || known.earlier_schemas, excluded.schema))[1:8],
    schema_times = gaia.schema_times_after(known, excluded.schema), rolled_back = gaia.rolled_back_after(known, excluded.schema)
where (known.summary, known.schema, known.attempts_max, known.timeout_ms, known.repeatable, known.backoff)
    is distinct from (excluded.summary, excluded.schema, excluded.attempts_max, excluded.timeout_ms, excluded.repeatable, excluded.backoff);

-- name: pullTypesCheck :count
-- @types_max: for each subsystem. @repeatable_types: those that ask to be repeatable.
select gaia.check_pull_types(@subsystems, @types_max, @repeatable_types)::text;

-- name: pullRenew :count
-- null: @busy_ms
-- Renews the lease of a pull worker. It uses only the tables of workers, so that it also works while maintenance locks those of jobs.
-- If @busy_ms is null, the worker stays busy for as long as before.
with renewed as (
    update gaia.worker
    set lease_until = now() + gaia.from_ms(@lease_ms::int8), renewed_at = now(),
        not_stopping = case when @has_stuck_handlers::bool then not_stopping else '{}' end
    where id = @worker and epoch = @epoch and state <> 'gone'
    returning id
)
update gaia.pull_worker set busy_until = now() + gaia.from_ms(@busy_ms::int8)
where worker = (select id from renewed) and @busy_ms::int8 is not null;

-- name: pullNotStopping :count
-- Stores the jobs whose handlers do not stop. Those that the epoch does not own are left out.
update gaia.worker set not_stopping = array(
    select subsystem || '/' || key from gaia.backlog
    where worker = @worker and epoch = @epoch and subsystem || '/' || key = any (@jobs::text[]) order by 1)
where id = @worker and epoch = @epoch;

-- name: pullStatusWithoutJobs :one
-- Replaces `SQL.pullStatus` while a table that it needs is locked.
select json_build_object('status', status, 'jobs', null)::text from gaia.live_pull_worker_by_id(@worker);

-- name: pullStatus :one
-- What a pull worker learns when it renews its lease: `Renewal` in openapi.json.
-- @blank_members: what a job gets in place of the members of a plugin.
select json_build_object(
    'status', status,
    'jobs', array(
        select gaia.with_members(json_build_object(
            'id', subsystem || '/' || key, 'token', token,
            'cancel', (select reason from gaia.interrupting_cancellation(claim.subsystem, claim.key))
        ), coalesce(gaia.plugin_members(subsystem, key, 'renewal'), @blank_members::json))::json
        from gaia.pull_claims_of(live.id, live.epoch) claim))::text
from gaia.live_pull_worker_by_id(@worker) live;

-- name: pullLeft :count
-- After `SQL.releaseWorker`: gives the jobs of a worker that has left to others. No row: it did not leave in this epoch.
select gaia.rescue_pulled(id)::text from gaia.worker where id = @worker and epoch - 1 = @epoch and gone_reason = 'left';
