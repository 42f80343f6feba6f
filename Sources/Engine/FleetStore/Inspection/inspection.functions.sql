-- What a job waits for, as people see it, and how many jobs wait.

-- The not_before of a job, for people. Null if it only stands for "until something happens": no step can wait longer than ten years.
create or replace function gaia.known_time(not_before timestamptz, steps integer) returns timestamptz
language plpgsql stable as $$
begin
    return case when not_before < gaia.never() and (steps = 0 or not_before < now() + interval '11 years') then not_before end;
end $$;

-- 'waiting' or 'blocked' for a job that waits for other jobs, gaia.step_wait_of for one that waits in a step, and null for any other.
create or replace function gaia.wait_of(the_subsystem text, the_key text, not_before timestamptz) returns text
language sql stable as $$
    select case when not_before = gaia.never() then
        case when exists (select from gaia.dependency where subsystem = the_subsystem and key = the_key and state = 'blocked')
        then 'blocked' else 'waiting' end
        when not_before > now() then gaia.step_wait_of(the_subsystem, the_key)
    end
$$;

-- The rows of gaia.scheduled_job. Above 10,000 it is PostgreSQL's estimate, because millions of jobs can sleep.
create or replace function gaia.scheduled_count() returns bigint
language sql stable as $$
    select case when count(*) < 10000 then count(*)
        else greatest(count(*), (select reltuples::bigint from pg_class where oid = 'gaia.scheduled_job'::regclass)) end
    from (select from gaia.scheduled_job limit 10000) s
$$;

-- The next job with this key must not get the old log. It runs once for a statement, since retention deletes thousands of jobs at a time.
create or replace function gaia.delete_logs() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
    delete from gaia.job_log
    where ctid = any (array(
        select l.ctid from gone g, lateral (select ctid from gaia.job_log where key = g.key and subsystem = g.subsystem offset 0) l));
    return null;
end $$;
create or replace trigger job_logs after delete on gaia.job referencing old table as gone
for each statement execute function gaia.delete_logs();

revoke execute on function gaia.delete_logs from public;
