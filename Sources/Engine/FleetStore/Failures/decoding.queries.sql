-- How a worker finds the payload whose decoding crashes workers: see gaia.decoding.

-- name: decodingBegin :many
-- Notes these payloads, and returns those that another worker has noted before.
with noted as (
    insert into gaia.decoding (name, worker) select distinct unnest(@names::text[]), @worker::int8 order by 1 on conflict do nothing
)
select name, tries_alone from gaia.decoding where name = any (@names) and worker <> @worker;

-- name: decodingAlone :count
-- A worker that repeats this statement counts once.
insert into gaia.decoding (name, worker, tries_alone) values (@name, @worker, 1)
on conflict (name) do update
set worker = excluded.worker, at = now(), tries_alone = greatest(1, decoding.tries_alone + (decoding.worker <> excluded.worker)::integer);

-- name: decodingEnd :count
-- These payloads were decoded without a crash.
delete from gaia.decoding where name = any (array(select name from gaia.decoding where name = any (@names) order by name for update));
