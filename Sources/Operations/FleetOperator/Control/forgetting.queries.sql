-- How operators remove a type or a subsystem.

-- name: needsSubsystem :one
-- null: worker, schedule, job, intake
-- Finds what still uses a subsystem. Returns one worker that serves it, one schedule, one waiting job and one intake, or null for each.
select
    (select name from gaia.worker where state <> 'gone' and mode <> 'intake' and @subsystem = any (subsystems)
        order by id limit 1) as worker,
    (select name from gaia.cron where split_part(type, '.', 1) = @subsystem order by name limit 1) as schedule,
    coalesce(
        (select key from gaia.scheduled_job where subsystem = @subsystem order by key limit 1),
        (select key from gaia.backlog where subsystem = @subsystem limit 1),
        (select key from gaia.open_dependency where subsystem = @subsystem order by key limit 1),
        (select key from gaia.indeterminate_job where subsystem = @subsystem order by key limit 1)) as job,
    (select name from gaia.worker where state <> 'gone' and mode = 'intake' and @subsystem = any (subsystems) and lease_until > now()
        limit 1) as intake;

-- name: forgetTypes :one
-- Removes a type, or a subsystem with all its types. The subsystem's row in gaia.backlog_clock stays, so its groups never reuse a token.
with subsystems as (
    delete from gaia.subsystem where name = @name returning 1
), weights as (
    delete from gaia.subject_weight where subsystem = @name
), types as (
    delete from gaia.job_type where name = @name or split_part(name, '.', 1) = @name returning 1
)
select (select count(*) from subsystems) + (select count(*) from types) as forgotten;
