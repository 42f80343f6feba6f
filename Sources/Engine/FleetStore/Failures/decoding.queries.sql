-- How a worker finds the payload whose decoding crashes workers: see gaia.decoding.

-- name: decodingBegin
-- Notes these payloads, and returns a `DecodingVerdict` for each that another worker has noted before.
-- $1 worker, $2 epoch, $3 names
with noted as (
    insert into gaia.decoding (name, worker, epoch) select distinct unnest($3::text[]), $1::int8, $2::int4 order by 1 on conflict do nothing
)
select name, case
    -- Without a leader, nobody ends the epoch of a dead worker. And a worker that hangs in a payload can still stop in order.
    when tries_alone >= 2 then 'guilty'
    when tries_alone = 0 or gaia.has_survived(worker, epoch) then 'suspect'
    when gaia.epoch_lives(worker, epoch) then 'undecided'
    else 'guilty' end as verdict
from gaia.decoding
where name = any ($3::text[]) and worker <> $1;

-- name: decodingAlone
-- A worker that repeats this statement counts once.
-- $1 worker, $2 epoch, $3 name
insert into gaia.decoding (name, worker, epoch, tries_alone) values ($3, $1, $2, 1)
on conflict (name) do update
set worker = excluded.worker, epoch = excluded.epoch, at = now(),
    tries_alone = greatest(1, decoding.tries_alone + (decoding.worker <> excluded.worker)::integer);

-- name: decodingEnd
-- These payloads were decoded without a crash.
-- $1 names
delete from gaia.decoding where name = any (array(select name from gaia.decoding where name = any ($1::text[]) order by name for update));
