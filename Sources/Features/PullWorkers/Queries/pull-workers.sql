-- Pull workers: their subsystems and their leases.

-- name: subsystemPull
-- Lets pull workers serve a subsystem, or changes its settings. Null keeps a setting. The statement locks the table before it reads
-- the workers, so no Swift worker can start in between. It returns a Swift worker that prevents the switch.
-- $1 name, $2 attempts at most, $3 claim limit in ms, $4 repeatable
with serving as (
    select name from gaia.worker where state <> 'gone' and mode = 'push' and $1 = any (subsystems) limit 1
), switched as (
    insert into gaia.subsystem (name, mode, is_remote)
    select $1, 'fair', true where not exists (select from serving)
    on conflict (name) do update set mode = 'fair', is_remote = true
    returning name
), stored as (
    insert into gaia.pull_subsystem as p
    select name, coalesce($2::int4, 10), coalesce($3::int8, 600000), coalesce($4::bool, true) from switched
    on conflict (name) do update
    set attempts_max = coalesce($2::int4, p.attempts_max), claim_limit_ms = coalesce($3::int8, p.claim_limit_ms),
        repeatable = coalesce($4::bool, p.repeatable)
)
select name from serving;

-- name: subsystemList
-- The subsystems that pull workers serve.
select name, attempts_max, claim_limit_ms, repeatable from gaia.pull_subsystem join gaia.subsystem using (name)
where is_remote order by name;

-- name: pullCheck
-- Fails unless the principal owns the worker, has its grants, and the epoch has not ended.
-- $1 principal, $2 scopes, $3 worker, $4 epoch, or null for any
select name from gaia.check_pull_worker($1, $2, $3, $4);

-- name: pullRegister
-- $1 principal, $2 scopes, $3 profile, $4 schemas by type, $5 version, $6 lease in ms, $7 the most workers of a principal
select id, epoch from gaia.register_pull_worker($1, $2, $3::jsonb, $4::jsonb, $5, $6, $7);

-- name: pullTypes
-- Makes the types of a registration known, like `SQL.rememberTypes`. What it leaves out comes from the subsystem. A type
-- does not become repeatable while a live worker relies on the opposite.
-- $1 types, $2 summaries, $3 schemas, $4 attempts at most, $5 repeatable
insert into gaia.job_type as t (name, summary, schema, attempts_max, timeout_ms, repeatable)
select n.name, n.summary, n.schema, coalesce(n.attempts_max, p.attempts_max), p.claim_limit_ms,
    p.repeatable and n.repeatable is not false and n.name <> all (array(
        select distinct jsonb_array_elements_text(o.profile -> 'unrepeatable')
        from gaia.live_pull_worker w cross join lateral (select profile from gaia.pull_worker where worker = w.id offset 0) o))
from unnest($1::text[], $2::text[], $3::text[], $4::int4[], $5::bool[]) as n (name, summary, schema, attempts_max, repeatable)
join gaia.pull_subsystem p on p.name = split_part(n.name, '.', 1)
order by n.name
on conflict (name) do update
set summary = excluded.summary, schema = excluded.schema, attempts_max = excluded.attempts_max, timeout_ms = excluded.timeout_ms,
    repeatable = excluded.repeatable, changed_at = now()
where (t.summary, t.schema, t.attempts_max, t.timeout_ms, t.repeatable)
    is distinct from (excluded.summary, excluded.schema, excluded.attempts_max, excluded.timeout_ms, excluded.repeatable);

-- name: pullTypesCheck
-- $1 subsystems, $2 the most types of each, $3 the types that ask to be repeatable
select gaia.check_pull_types($1, $2, $3)::text;

-- name: pullRenew
-- Renews the lease of a pull worker, and stores what it says about itself. Null changes nothing.
-- $1 worker, $2 epoch, $3 lease in ms, $4 busy for ms, $5 its question for a person; '' for none; $6 jobs whose handlers do not stop
with renewed as (
    update gaia.worker set lease_until = now() + $3 * interval '1 millisecond', renewed_at = now(),
        not_stopping = case when cardinality($6::text[]) = 0 then '{}'::text[] else array(
            select subsystem || '/' || key from gaia.backlog
            where worker = $1 and epoch = $2 and subsystem || '/' || key = any ($6) order by 1) end
    where id = $1 and epoch = $2 and state <> 'gone'
    returning id
)
update gaia.pull_worker
set busy_until = coalesce(now() + $4::int8 * interval '1 millisecond', busy_until),
    question = nullif(coalesce($5::text, question), ''),
    answer = case when coalesce($5::text, question) = question then answer end
where worker = (select id from renewed) and num_nonnulls($4::int8, $5::text) > 0;

-- name: pullStatus
-- What a pull worker learns when it renews its lease: `Renewal` in openapi.json.
-- $1 worker
select json_build_object(
    'status', w.status,
    'answer', (select answer from gaia.pull_worker where worker = w.id),
    'jobs', array(
        select json_build_object(
            'id', c.subsystem || '/' || c.key, 'token', c.token,
            'cancel', (select x.reason from gaia.cancellation x where x.subsystem = c.subsystem and x.key = c.key and not c.is_undoing))
        from gaia.pull_claim c
        where c.worker = w.id and c.epoch = w.epoch))::text
from gaia.live_pull_worker w
where w.id = $1;

-- name: pullLeft
-- After `SQL.releaseWorker`: gives the jobs of a worker that has left to others. No row: it did not leave in this epoch.
-- $1 worker, $2 epoch
select gaia.rescue_pulled(id)::text from gaia.worker where id = $1 and epoch - 1 = $2 and lease_until = gone_at;
