-- What a job waits for, as people see it, and how many jobs wait.

-- Counts the scheduled jobs. We leave out 'recheck' rows, because they belong to jobs that are running.
-- Millions of jobs can be scheduled, so above 10,000 we return PostgreSQL's estimate.
create or replace function gaia.scheduled_count() returns bigint
language sql stable as $$
    select case when count(*) < 10000 then count(*)
        else greatest(count(*), (select reltuples::bigint from pg_class where oid = 'gaia.scheduled_job'::regclass)) end
    from (select from gaia.scheduled_job where reason <> 'recheck' limit 10000) sample
$$;

-- How many jobs are ready in the backlogs, and wait only because they are paused. The count stops at `at_most`.
create or replace function gaia.paused_count(at_most bigint) returns bigint
language sql stable as $$
    select count(*) from (
        select from gaia.backlog_clock clock, gaia.open_types(clock.subsystem) as open (type),
            gaia.best_lanes(clock.subsystem, open.type, at_most) lane,
            gaia.lane_jobs(clock.subsystem, lane.subject, lane.priority, lane.type, lane.roots, lane.head, at_most)
        where array['*', clock.subsystem, open.type] && array(select scope from gaia.pause)
        limit at_most) sample
$$;

-- The types of the stored jobs, with one index lookup for each.
create or replace recursive view gaia.stored_type (name) as
    (select type from gaia.job_batch order by type limit 1)
    union all
    select next.type
    from stored_type previous, lateral (select type from gaia.job_batch where type > previous.name order by type limit 1) next;
