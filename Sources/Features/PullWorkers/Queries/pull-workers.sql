-- Pull workers: their subsystems and their leases.

-- name: subsystemLock
-- Keeps Swift workers from starting until this transaction ends: see gaia.check_worker_mode. The bytes of the lock class spell "GAIW".
select pg_advisory_xact_lock(x'47414957'::integer, 0)::text;

-- name: subsystemPull
-- Follows `SQL.subsystemLock`. Lets pull workers serve a subsystem, or changes its settings. Null keeps a setting. If a Swift worker serves
-- the subsystem, it changes nothing and returns that worker's name.
-- $1 name, $2 attempts at most, $3 claim limit in ms, $4 repeatable
with serving as (
    select name from gaia.worker where state <> 'gone' and mode = 'push' and $1 = any (subsystems) limit 1
), switched as (
    insert into gaia.subsystem (name, mode, is_remote)
    select $1, 'fair', true where not exists (select from serving)
    on conflict (name) do update set mode = 'fair', is_remote = true
    returning name
), stored as (
    insert into gaia.pull_subsystem as kept
    select name, coalesce($2::int4, 10), coalesce($3::int8, 600000), coalesce($4::bool, true) from switched
    on conflict (name) do update
    set attempts_max = coalesce($2::int4, kept.attempts_max), claim_limit_ms = coalesce($3::int8, kept.claim_limit_ms),
        repeatable = coalesce($4::bool, kept.repeatable)
)
select name from serving;

-- name: subsystemList
-- The subsystems that pull workers serve, without those that a command is about to remove.
select name, attempts_max, claim_limit_ms, repeatable from gaia.pull_subsystem join gaia.subsystem using (name)
where is_remote and (removing_until > now()) is not true order by name;

-- name: pullCheck
-- Fails unless the principal owns the worker, has its grants, and the epoch has not ended.
-- $1 principal, $2 scopes, $3 worker, $4 epoch, or null for any
select name, slots from gaia.check_pull_worker($1, $2, $3, $4);

-- name: pullRegister
-- $1 principal, $2 scopes, $3 profile, $4 schemas by type, $5 lease in ms, $6 the most workers of a principal
select id, epoch from gaia.register_pull_worker($1, $2, $3::jsonb, $4::jsonb, $5, $6);

-- name: pullTypes
-- Makes the types of a registration known, like `SQL.rememberTypes`. Settings that a type leaves out come from its subsystem. A type
-- does not become repeatable while a live worker has registered it as not repeatable.
-- $1 types, $2 summaries, $3 schemas, $4 attempts at most, $5 repeatable, $6 backoffs, $7 time limits in ms
insert into gaia.job_type as known (name, summary, schema, backoff, attempts_max, timeout_ms, repeatable)
select given.name, summary, schema, given.backoff, coalesce(given.attempts_max, defaults.attempts_max), timeout_ms,
    defaults.repeatable and given.repeatable is not false
        and given.name <> all (array(select distinct jsonb_array_elements_text(profile -> 'unrepeatable') from gaia.live_pull_worker))
from unnest($1::text[], $2::text[], $3::text[], $4::int4[], $5::bool[], $6::text[], $7::int8[])
    as given (name, summary, schema, attempts_max, repeatable, backoff, timeout_ms)
join gaia.pull_subsystem defaults on defaults.name = split_part(given.name, '.', 1)
order by given.name
on conflict (name) do update
set summary = excluded.summary, schema = excluded.schema, attempts_max = excluded.attempts_max, timeout_ms = excluded.timeout_ms,
    repeatable = excluded.repeatable, backoff = excluded.backoff
where (known.summary, known.schema, known.attempts_max, known.timeout_ms, known.repeatable, known.backoff)
    is distinct from (excluded.summary, excluded.schema, excluded.attempts_max, excluded.timeout_ms, excluded.repeatable, excluded.backoff);

-- name: pullTypesCheck
-- $1 subsystems, $2 the most types of each, $3 the types that ask to be repeatable
select gaia.check_pull_types($1, $2, $3)::text;

-- name: pullRenew
-- Renews the lease of a pull worker. It uses only the tables of workers, so that it also works while maintenance locks those of jobs.
-- $1 worker, $2 epoch, $3 lease in ms, $4 busy for ms (null changes nothing), $5 whether some of its handlers do not stop
with renewed as (
    update gaia.worker
    set lease_until = now() + gaia.from_ms($3), renewed_at = now(), not_stopping = case when $5::bool then not_stopping else '{}' end
    where id = $1 and epoch = $2 and state <> 'gone'
    returning id
)
update gaia.pull_worker set busy_until = now() + gaia.from_ms($4::int8) where worker = (select id from renewed) and $4::int8 is not null;

-- name: pullNotStopping
-- $1 worker, $2 epoch, $3 jobs whose handlers do not stop. Those that it does not own are left out.
update gaia.worker set not_stopping = array(
    select subsystem || '/' || key from gaia.backlog
    where worker = $1 and epoch = $2 and subsystem || '/' || key = any ($3::text[]) order by 1)
where id = $1 and epoch = $2;

-- name: pullStatusWithoutJobs
-- Replaces `SQL.pullStatus` while a table that it needs is locked.
-- $1 worker
select json_build_object('status', status, 'jobs', null)::text from gaia.live_pull_worker_by_id($1);

-- name: pullStatus
-- What a pull worker learns when it renews its lease: `Renewal` in openapi.json.
-- $1 worker
select json_build_object(
    'status', status,
    'jobs', array(
        select json_build_object(
            'id', subsystem || '/' || key, 'token', token,
            'questions', coalesce(gaia.pull_details(subsystem, key) -> 'questions', '[]'),
            'cancel', (select reason from gaia.cancellation where subsystem = claim.subsystem and key = claim.key and not claim.is_undoing))
        from gaia.pull_claims_of(live.id, live.epoch) claim))::text
from gaia.live_pull_worker_by_id($1) live;

-- name: pullLeft
-- After `SQL.releaseWorker`: gives the jobs of a worker that has left to others. No row: it did not leave in this epoch.
-- $1 worker, $2 epoch
select gaia.rescue_pulled(id)::text from gaia.worker where id = $1 and epoch - 1 = $2 and gone_reason = 'left';
