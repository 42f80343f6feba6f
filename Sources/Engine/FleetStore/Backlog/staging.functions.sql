-- How the leader moves due jobs from gaia.scheduled_job into the backlog, without a message.

-- Whether a job's row in the backlog will reach a worker without help from the leader. Such a job needs no message.
create or replace function gaia.is_delivered_by_backlog(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.backlog
        where key = the_key and subsystem = the_subsystem and state not in ('new', 'blocked')
          and (state <> 'away' or not_before is not null));
end $$;

-- Puts jobs that `SQL.due` has found into the backlog, in this order, and returns how many were admitted. If a job cannot start, its
-- scheduled row is changed as a worker would change it on delivery, so that it does not stay due. Rows that are locked or have a new time
-- are left to the next round.
create or replace function gaia.stage_in_backlog(the_subsystem text, keys text[], due_ats timestamptz[], recheck_after interval)
returns integer
language plpgsql as $$
declare
    admitted text[];
begin
    -- The backlog is locked first, so that no job stays locked while we wait for that.
    perform gaia.lock_backlog(the_subsystem);
    keys := array(
        select key
        from unnest(keys, due_ats) with ordinality as given (key, due_at, number)
        where exists (select from gaia.job where subsystem = the_subsystem and key = given.key for no key update skip locked)
          and exists (
            -- Not by the index scheduled_job_due.
            select from gaia.scheduled_job
            where subsystem = the_subsystem and key = given.key and due_at + interval '0' = given.due_at and reason <> 'answer'
            for update skip locked)
        order by number);
    admitted := gaia.admit(the_subsystem, keys);
    with judged as materialized (
        select given.key, job.not_before, job.worker, job.epoch, case
            when is_admitted then 'done'
            -- If a retry has ended already, a worker took it from the backlog before this round. That worker publishes the result.
            when job.finished_at is not null then case when reason = 'retry' then 'done' else 'answer' end
            when job.state <> 'running' then case when job.not_before > now() then reason end
            when reason <> 'recheck' and gaia.is_in_backlog(the_subsystem, given.key) then 'done'
            else 'recheck' end as becomes
        from (select key, count(*) > 1 as is_admitted from unnest(keys || admitted) as key group by key) given,
            gaia.scheduled_by_key(the_subsystem, given.key), gaia.job_by_key(the_subsystem, given.key) job
        -- gaia.admit ends a job that was cancelled before it arrived. Its row must stay, to publish the result.
        where reason <> 'answer'
    ), done as (
        delete from gaia.scheduled_job where key = any (array(select key from judged where becomes = 'done')) and subsystem = the_subsystem
    )
    update gaia.scheduled_job
    set (reason, due_at, worker, epoch) = (
        select becomes, case becomes when 'recheck' then now() + recheck_after else coalesce(not_before, now()) end,
            case becomes when 'recheck' then worker end, case becomes when 'recheck' then epoch end
        from judged where key = scheduled_job.key)
    where key = any (array(select key from judged where becomes <> 'done')) and subsystem = the_subsystem;
    return cardinality(admitted);
end $$;

revoke execute on function gaia.stage_in_backlog from public;
