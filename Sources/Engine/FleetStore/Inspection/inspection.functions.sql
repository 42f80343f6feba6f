-- What a job waits for, as people see it, and how many jobs wait.

-- 'waiting' or 'blocked' for a job that waits for other jobs, gaia.step_wait_of for one that waits in a step, and null for any other.
create or replace function gaia.wait_of(the_subsystem text, the_key text, waits_for text) returns text
language sql stable as $$
    select case waits_for
        when 'jobs' then case when gaia.is_blocked(the_subsystem, the_key) then 'blocked' else 'waiting' end
        when 'step' then gaia.step_wait_of(the_subsystem, the_key) end
$$;

-- The rows of gaia.scheduled_job. Above 10,000 it is PostgreSQL's estimate, because millions of jobs can sleep.
create or replace function gaia.scheduled_count() returns bigint
language sql stable as $$
    select case when count(*) < 10000 then count(*)
        else greatest(count(*), (select reltuples::bigint from pg_class where oid = 'gaia.scheduled_job'::regclass)) end
    from (select from gaia.scheduled_job limit 10000) s
$$;
