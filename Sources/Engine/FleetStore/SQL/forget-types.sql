-- Removes a type, or a subsystem with all its types.
-- $1 name
with subsystems as (
    delete from gaia.subsystem where name = $1 returning 1
), pulled as (
    delete from gaia.pull_subsystem where name = $1
), types as (
    delete from gaia.job_type where name = $1 or split_part(name, '.', 1) = $1 returning 1
)
select (select count(*) from subsystems) + (select count(*) from types) as forgotten
