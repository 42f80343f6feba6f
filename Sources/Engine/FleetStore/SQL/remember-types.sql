-- Stores the types that a program has handlers for. If programs differ, the one that started last wins. So the stored types
-- follow an upgrade, and also a rollback. See also job-types.sql.
-- $1 subsystems, $2 types, $3 summaries, $4 schemas, $5 attempts at most, $6 timeout of an attempt in ms, $7 repeatable
with subsystems as (
    insert into gaia.subsystem (name) select s from unnest($1::text[]) s order by s on conflict do nothing
)
insert into gaia.job_type as t (name, summary, schema, attempts_max, timeout_ms, repeatable)
select * from unnest($2::text[], $3::text[], $4::text[], $5::int4[], $6::int8[], $7::bool[]) as reported (name)
order by name
on conflict (name) do update
set summary = excluded.summary, schema = excluded.schema, attempts_max = excluded.attempts_max,
    timeout_ms = excluded.timeout_ms, repeatable = excluded.repeatable, changed_at = now()
where (t.summary, t.schema, t.attempts_max, t.timeout_ms, t.repeatable)
    is distinct from (excluded.summary, excluded.schema, excluded.attempts_max, excluded.timeout_ms, excluded.repeatable)
