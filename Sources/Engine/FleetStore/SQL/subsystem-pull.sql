-- Lets pull workers serve a subsystem, or changes its settings. Null keeps a setting. The statement locks the table before it reads
-- the workers, so no Swift worker can start in between. It returns a Swift worker that prevents the switch.
-- $1 name, $2 attempts at most, $3 claim limit in ms, $4 repeatable
with serving as (
    select name from gaia.worker where state <> 'gone' and mode = 'push' and $1 = any (subsystems) limit 1
), stored as (
    insert into gaia.pull_subsystem as p
    select $1, coalesce($2::int4, 10), coalesce($3::int8, 600000), coalesce($4::bool, true)
    where not exists (select from serving)
    on conflict (name) do update
    set attempts_max = coalesce($2::int4, p.attempts_max), claim_limit_ms = coalesce($3::int8, p.claim_limit_ms),
        repeatable = coalesce($4::bool, p.repeatable)
)
select name from serving
