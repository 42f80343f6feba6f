-- How the leader finds and breaks cycles of jobs that wait for each other, if no enqueue could see them.

-- Checks whether a job's dependency on the job `its_key` is part of a cycle. If so, we close that dependency and cancel the waiting job.
-- Only concurrent transactions can create a cycle. We check each dependency after its commit, so the last check sees the whole cycle.
create or replace function gaia.break_cycle(the_subsystem text, the_key text, its_subsystem text, its_key text) returns void
language plpgsql as $$
declare
    is_waiting boolean;
    is_cycle boolean;
begin
    select waits_for = 'jobs' into is_waiting from gaia.job
    where subsystem = the_subsystem and key = the_key for no key update skip locked;
    if not found then
        return;
    end if;
    is_cycle := gaia.depends_on(array[its_subsystem], array[its_key], the_subsystem, the_key);
    if is_cycle and is_waiting then
        if not gaia.cancel_at_once(
            the_subsystem, the_key, format('it waited for %s/%s, which waits for it: a cycle', its_subsystem, its_key)) then
            return;
        end if;
    end if;
    update gaia.dependency
    set acyclic = not is_cycle, state = case when is_cycle then 'closed' else state end,
        progress = case when is_cycle then 'done' else progress end
    where (subsystem, key, upstream_subsystem, upstream_key) = (the_subsystem, the_key, its_subsystem, its_key);
end $$;

-- Returns the jobs that an unfinished job waits for: its dependencies, the children it has called or stops, and the first job of its group.
create or replace function gaia.awaited_jobs(the_subsystem text, the_key text) returns table (subsystem text, key text)
language sql stable as $$
    select upstream_subsystem, upstream_key from gaia.open_dependency where subsystem = the_subsystem and key = the_key
    union all
    select child_subsystem, child_key from gaia.waits_of(the_subsystem, the_key)
    where child_key is not null and (not is_stopping or gaia.is_unfinished(the_subsystem, the_key))
    union all
    select the_subsystem, gaia.group_head(the_subsystem, group_name)
    from gaia.job_by_key(the_subsystem, the_key) job, gaia.job_order_of(the_subsystem, the_key)
    where job.finished_at is null and case when group_name is not null then gaia.group_head(the_subsystem, group_name) <> the_key end
$$;

-- Breaks deadlocks in groups. The first job of a group can wait, through other jobs, for a later job of that group, so neither can start.
-- No single enqueue can see such a cycle, so the leader checks a few groups in each round, using at most 2 % of its time. If it finds a
-- cycle, it discards the group's first job. That job then blocks its group like any failed job, and an alarm reports it.
create or replace function gaia.break_group_cycles(the_subsystem text) returns void
language plpgsql as $$
declare
    began constant timestamptz := clock_timestamp();
    the_group text := (
        select checked_group from gaia.backlog_clock
        where subsystem = the_subsystem and (check_at <= now() or check_at > now() + interval '1 minute'));
    head text;
    behind text;
begin
    if the_group is null then
        return;
    end if;
    while the_group is not null and clock_timestamp() < began + interval '20 milliseconds' loop
        select min(group_name) into the_group from gaia.backlog
        where subsystem = the_subsystem and group_name > the_group and state in ('new', 'behind');
        head := gaia.group_head(the_subsystem, the_group);
        continue when not exists (select from gaia.job where subsystem = the_subsystem and key = head and state = 'scheduled');
        -- To discard a job that stops its children would not help, because it would still wait for them.
        continue when exists (select from gaia.waits_of(the_subsystem, head) where is_stopping);
        with recursive awaited (subsystem, key, waiter) as (
            select *, null::text from gaia.awaited_jobs(the_subsystem, head)
            union
            select next.*, case when (next.subsystem, next.key) = (the_subsystem, head) then awaited.subsystem || '/' || awaited.key end
            from awaited, gaia.awaited_jobs(awaited.subsystem, awaited.key) next
        )
        select min(waiter) into behind from (select * from awaited limit 10000) part;
        continue when behind is null;
        perform from gaia.job where subsystem = the_subsystem and key = head and state = 'scheduled' for no key update skip locked;
        continue when not found;
        perform gaia.end_job(the_subsystem, head, 'discarded', gaia.new_error('permanent', 'cycle', format(
            'it waits for %s, which cannot start before it has ended; a retry puts it at the end of its group', behind)));
    end loop;
    update gaia.backlog_clock set checked_group = coalesce(the_group, ''), check_at = began + (clock_timestamp() - began) * 50
    where subsystem = the_subsystem
      and (the_group is not null or checked_group <> '' or clock_timestamp() > began + interval '20 milliseconds');
end $$;
