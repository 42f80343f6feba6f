-- Keeps the ticks of a schedule from overlapping, also when an operator runs an old one again.

-- Returns the job that has started a run, and so has the run's name as its key.
create or replace function gaia.first_job_of(the_run text) returns setof gaia.job
language sql stable as $$
    select job.*
    from (select subsystem from gaia.job_family where key = the_run and run || '' = the_run offset 0) member,
        gaia.job_by_key(member.subsystem, the_run) job
$$;

-- Returns an unfinished job from an earlier run of the schedule, as SUBSYSTEM/KEY, or null. The job that the schedule created counts until
-- it ends. We ignore the run's other jobs if they need an operator, because the run has then failed and must not hold up later ticks.
-- We leave out `except_run`, whose jobs an operator wants to run again.
create or replace function gaia.cron_predecessor(the_name text, except_run text default null) returns text
language plpgsql stable as $$
begin
    return (
        select max(unfinished.job) from gaia.cron_job, lateral (
            select subsystem || '/' || key as job from gaia.job
            where subsystem = cron_job.subsystem and key = cron_job.key and finished_at is null
            union all
            select job.subsystem || '/' || job.key from gaia.job_family member, gaia.job_by_key(member.subsystem, member.key) job
            where member.run = cron_job.key and job.finished_at is null and not gaia.needs_operator(job.subsystem, job.key)
            limit 1) unfinished
        where cron_job.name = the_name and cron_job.key is distinct from except_run);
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
        where exists (select from gaia.first_job_of(the_run) where producer = 'cron ' || schedule.name));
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
        insert into gaia.cron_job select tick.schedule, subsystem, key from gaia.first_job_of(tick.run)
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
        from unnest(jobs) name, gaia.job_family_of(split_part(name, '/', 1), substr(name, strpos(name, '/') + 1))
        where starts_with(run, 'cron/') group by run
    ), judged as materialized (
        select *, gaia.overlapping_job(run) as running from ticks where schedule is not null
    )
    select unnest(names), coalesce(running, first_job)
    from (select *, first_value(names[1]) over (partition by schedule order by running is not null, run) as first_job from judged) ranked
    where running is not null or first_job <> names[1];
end $$;
