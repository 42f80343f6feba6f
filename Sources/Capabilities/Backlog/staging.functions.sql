-- How the leader moves due jobs from gaia.scheduled_job into the backlog, without a message.

-- Moves due jobs into the backlog, in the order of `keys`, and returns how many it moved. If a job cannot start, we update or delete its
-- row in gaia.scheduled_job, so that the row does not stay due. We skip rows that are locked, or whose due time has changed since the
-- leader read them; its next round finds them.
create or replace function gaia.stage_in_backlog(the_subsystem text, keys text[], due_ats timestamptz[], recheck_after interval)
returns integer
language plpgsql as $$
declare
    admitted text[];
    rechecked text[];
begin
    -- Lock the backlog before the jobs, so that we hold no job's lock while we wait for the backlog.
    perform gaia.lock_backlog(the_subsystem);
    keys := array(
        select key
        from unnest(keys, due_ats) with ordinality as given (key, due_at, number)
        where exists (select from gaia.job where subsystem = the_subsystem and key = given.key for no key update skip locked)
          and exists (
            -- `+ interval '0'` keeps PostgreSQL from using the index scheduled_job_due instead of the primary key.
            select from gaia.scheduled_job
            where subsystem = the_subsystem and key = given.key and due_at + interval '0' = given.due_at and reason <> 'answer'
            for update skip locked)
        order by number);
    admitted := gaia.admit(the_subsystem, keys);
    with judged as materialized (
        select given.key, job.not_before, job.worker, job.epoch, case
            when is_admitted then 'done'
            -- The job has ended. If a worker has claimed it since its retry was due, that worker publishes the result.
            when job.finished_at is not null then
                case when reason = 'retry' and job.claimed_at >= scheduled.due_at then 'done' else 'answer' end
            when job.state <> 'running' then case when job.not_before > now() then reason end
            when reason <> 'recheck' and gaia.is_in_backlog(the_subsystem, given.key) then 'done'
            else 'recheck' end as becomes
        from (select key, count(*) > 1 as is_admitted from unnest(keys || admitted) as key group by key) given,
            gaia.scheduled_by_key(the_subsystem, given.key) scheduled, gaia.job_by_key(the_subsystem, given.key) job
        -- gaia.admit may just have ended a cancelled job. Keep that job's 'answer' row, which makes the leader publish the result.
        where reason <> 'answer'
    ), done as (
        delete from gaia.scheduled_job where key = any (array(select key from judged where becomes = 'done')) and subsystem = the_subsystem
    ), kept as (
        update gaia.scheduled_job
        set (reason, due_at, worker, epoch) = (
            select becomes, case becomes when 'recheck' then now() + recheck_after else coalesce(not_before, now()) end,
                case becomes when 'recheck' then worker end, case becomes when 'recheck' then epoch end
            from judged where key = scheduled_job.key)
        where key = any (array(select key from judged where becomes <> 'done')) and subsystem = the_subsystem
    )
    select array_agg(key) into rechecked from judged where becomes = 'recheck';
    if rechecked is not null then
        perform gaia.attach(array_fill(the_subsystem, array[cardinality(rechecked)]), rechecked);
    end if;
    return cardinality(admitted);
end $$;
