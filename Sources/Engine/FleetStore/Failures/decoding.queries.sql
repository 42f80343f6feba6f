-- How a worker finds the payload whose decoding crashes workers: see gaia.decoding.

-- name: decodingBegin
-- Notes these payloads, and returns those that another worker has noted before.
-- $1 worker, $2 names
with noted as (
    insert into gaia.decoding (name, worker) select distinct unnest($2::text[]), $1::int8 order by 1 on conflict do nothing
)
select name, tries_alone from gaia.decoding where name = any ($2::text[]) and worker <> $1;

-- name: decodingAlone
-- A worker that repeats this statement counts once.
-- $1 worker, $2 name
insert into gaia.decoding (name, worker, tries_alone) values ($2, $1, 1)
on conflict (name) do update
set worker = excluded.worker, at = now(), tries_alone = greatest(1, decoding.tries_alone + (decoding.worker <> excluded.worker)::integer);

-- name: decodingEnd
-- These payloads were decoded without a crash.
-- $1 names
delete from gaia.decoding where name = any (array(select name from gaia.decoding where name = any ($1::text[]) order by name for update));
