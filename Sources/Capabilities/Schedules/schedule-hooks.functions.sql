-- What lower folders ask about schedules. Schema.swift says why this has a file of its own.

-- Reads the time from a cron job's key, such as 'cron/backup/2026-05-01T03:00Z'. Null for other keys, or if the schedule does not exist.
create or replace function gaia.tick_of(the_subsystem text, the_key text) returns timestamptz
language plpgsql stable as $$
declare
    parts constant text[] := regexp_match(the_key, '^cron/(.+)/([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}(?::[0-9]{2}){1,2}Z)$');
begin
    return (select parts[2]::timestamptz from gaia.cron where name = parts[1] and split_part(type, '.', 1) = the_subsystem);
exception when data_exception then
    return null;
end $$;

-- Returns the schedule whose tick has started this run, if its ticks must not overlap. Otherwise null.
create or replace function gaia.exclusive_schedule(the_run text) returns text
language plpgsql stable strict as $$
declare
    -- The last part of the name is the time of the tick, or the id of a manual run. That id can contain slashes.
    parts constant pg_catalog.text[] := string_to_array(the_run, '/');
begin
    if parts[1] <> 'cron' then
        return null;
    end if;
    return (
        select min(schedule.name)
        from generate_series(2, cardinality(parts) - 1) last_part, lateral (
            select name from gaia.cron where name = array_to_string(parts[2:last_part], '/') and overlap <> 'allow' offset 0) schedule
        where exists (select from gaia.job where run = the_run and key = the_run and producer = 'cron ' || schedule.name));
end $$;

-- Returns an unfinished job of another tick that keeps the jobs of this run from running again, as SUBSYSTEM/KEY, or null.
create or replace function gaia.overlapping_job(the_run text) returns text
language plpgsql stable strict as $$
declare
    schedule constant pg_catalog.text := gaia.exclusive_schedule(the_run);
begin
    return case when schedule is not null then gaia.cron_predecessor(schedule, the_run) end;
end $$;

-- Call this before you check gaia.overlapping_job to run jobs of these runs again. Until your transaction ends, their schedules then
-- start no tick, and no other tick is retried. Later ticks check these runs too, also one that had succeeded and was no longer tracked.
create or replace function gaia.hold_schedules(runs text[]) returns void
language plpgsql as $$
declare
    tick pg_catalog.record;
begin
    for tick in
        select run, schedule from (select distinct run from unnest(runs) run) given, gaia.exclusive_schedule(run) schedule
        where schedule is not null order by schedule, run
    loop
        perform from gaia.cron where name = tick.schedule for no key update;
        insert into gaia.cron_job select tick.schedule, subsystem, key from gaia.job where run = tick.run and key = tick.run
        on conflict do nothing;
    end loop;
end $$;

-- Returns those of these jobs that must not run again together, each with a job of the tick that it would overlap. If no tick of a
-- schedule runs, we allow the first one among the jobs. All jobs are written as SUBSYSTEM/KEY.
create or replace function gaia.overlapping_jobs(jobs text[]) returns table (job text, other text)
language plpgsql stable as $$
#variable_conflict use_column
begin
    return query
    with ticks as materialized (
        select run, array_agg(name) as names, gaia.exclusive_schedule(run) as schedule
        from unnest(jobs) name, gaia.job_named(name) where starts_with(run, 'cron/') group by run
    ), judged as materialized (
        select *, gaia.overlapping_job(run) as running from ticks where schedule is not null
    )
    select unnest(names), coalesce(running, first_job)
    from (select *, first_value(names[1]) over (partition by schedule order by running is not null, run) as first_job from judged) ranked
    where running is not null or first_job <> names[1];
end $$;

-- Whom a schedule is for, as hashes like those in gaia.job.people. Null if there is no such schedule.
create or replace function gaia.people_of_schedule(the_name text) returns bigint[]
language plpgsql stable as $$
begin
    return (
        select array(
            select hashtextextended(person, 0) from unnest(gaia.people_in(type, payload) || subject::text) person where person is not null)
        from gaia.cron where name = the_name);
end $$;
