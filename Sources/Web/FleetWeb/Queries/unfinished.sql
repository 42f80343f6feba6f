-- What principals have left in the queues and the ledger: see UnfinishedJobs.swift.

-- name: unfinishedAdd :count
insert into gaia.unfinished_job (owner, subsystem, key, weight)
select * from unnest(@owners::text[], @subsystems::text[], @keys::text[], @weights::int8[])
on conflict do nothing;

-- name: unfinishedSweep :optional
-- Deletes the notes of what has ended, among the next rows. Returns the last id, or no row if these were the last.
-- A job that the ledger does not have is in a queue or in gaia.dead, or was purged. Nothing tells which, so it counts for a day.
with step as (
    select id, subsystem, key, weight, at from gaia.unfinished_job where id > @after_id::int8 order by id limit @limit::int8
), ended as (
    select id from step s
    where not case when s.subsystem = '' then (select count(*) > 0 from gaia.cron where name = s.key)
        when s.subsystem = '(run)' then (
            select count(*) > 0 from gaia.run_cancellation where hash = decode(s.key, 'hex') and lifted_at is null)
        else coalesce(
            (select j.state in ('scheduled', 'queued', 'running', 'retrying') from gaia.job j
                where j.subsystem = s.subsystem and j.key = s.key),
            s.weight > 0 and s.at > now() - interval '1 day'
                or (select count(*) > 0 from gaia.cancellation c where c.subsystem = s.subsystem and c.key = s.key)
                or gaia.has_signals(s.subsystem, s.key)) end
), deleted as (
    delete from gaia.unfinished_job
    where id = any (array(
        select id from gaia.unfinished_job where id = any (array(select id from ended)) for update skip locked))
)
select max(id) from step having count(*) = @limit::int8;

-- name: unfinishedWeights :many
-- Each 10 KiB of a job's steps and log count as one more job. A row counts as 200 bytes beside its text.
select owner, sum(noted.weight + coalesce((
    select (case when j.is_plain then 0 else (select output_bytes + 200 * steps from gaia.step_totals(j.subsystem, j.key)) end + (
        select coalesce(sum(200 + octet_length(l.text)), 0) from gaia.job_log l where l.key = j.key and l.subsystem = j.subsystem)) / 10240
    from gaia.job j where j.subsystem = noted.subsystem and j.key = noted.key), 0))::int8 as weight
from (select owner, subsystem, key, sum(weight) as weight from gaia.unfinished_job group by owner, subsystem, key) noted
group by owner;
