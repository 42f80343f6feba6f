-- How the leader moves due jobs from gaia.scheduled_job into the backlog, without a message.

-- Whether a job has a row that reaches a worker without the leader. Then it needs no message.
create or replace function gaia.is_delivered_by_backlog(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.backlog
        where key = the_key and subsystem = the_subsystem and state not in ('new', 'blocked') and (state <> 'away' or not_before is not null));
end $$;

-- Stages jobs that `SQL.due` has found, in this order. Jobs that cannot start get what a worker would do about their message, so
-- none of them stays due. Rows that are locked or have a new time are left to the next round. Returns how many jobs were admitted.
create or replace function gaia.stage_in_backlog(the_subsystem text, keys text[], due_ats timestamptz[], recheck_after interval)
returns integer
language plpgsql as $$
declare
    admitted text[];
begin
    -- The rows of jobs must not stay locked during the wait for this lock.
    perform gaia.lock_backlog(the_subsystem);
    keys := array(
        select n.key
        from unnest(keys, due_ats) with ordinality as n (key, due_at, number)
        where exists (select from gaia.job where subsystem = the_subsystem and key = n.key for no key update skip locked)
          and exists (
            select from gaia.scheduled_job
            where subsystem = the_subsystem and key = n.key and due_at + interval '0' = n.due_at and reason || '' <> 'answer'
            for update skip locked)
        order by n.number);
    admitted := gaia.admit(the_subsystem, keys);
    with judged as materialized (
        select a.row_id, j.not_before, j.worker, j.epoch, case
            when n.is_admitted then 'done'
            -- A worker took the retry from the backlog before this round, and publishes its result.
            when j.finished_at is not null then case when a.reason = 'retry' then 'done' else 'answer' end
            when j.state <> 'running' then case when j.not_before > now() then a.reason end
            when a.reason <> 'recheck' and gaia.is_in_backlog(the_subsystem, n.key) then 'done'
            else 'recheck' end as becomes
        from (
            select key, count(*) > 1 as is_admitted from (select unnest(keys) union all select unnest(admitted)) k (key) group by key
        ) n
        cross join lateral (
            -- gaia.admit ends a job that was cancelled before it arrived.
            select ctid as row_id, reason from gaia.scheduled_job
            where subsystem = the_subsystem and key = n.key and reason || '' <> 'answer' offset 0
        ) a
        cross join lateral (
            select state, not_before, finished_at, worker, epoch from gaia.job where subsystem = the_subsystem and key = n.key offset 0
        ) j
    ), done as (
        delete from gaia.scheduled_job where ctid = any (array(select row_id from judged where becomes = 'done'))
    )
    update gaia.scheduled_job a
    set reason = j.becomes, due_at = case j.becomes when 'recheck' then now() + recheck_after else coalesce(j.not_before, now()) end,
        worker = case j.becomes when 'recheck' then j.worker end, epoch = case j.becomes when 'recheck' then j.epoch end
    from judged j
    where a.ctid = j.row_id and j.becomes <> 'done';
    return cardinality(admitted);
end $$;

revoke execute on function gaia.stage_in_backlog from public;
