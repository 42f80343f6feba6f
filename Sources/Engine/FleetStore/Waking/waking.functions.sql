-- How a waiting job continues. A signal, the end of a child or of an upstream job adds a row to gaia.wake. The leader follows these rows,
-- and passes them on to the capabilities, which make the jobs due.

-- Applies to a locked job what has happened since it last ran, such as a signal, a child's end or its run's cancellation. Returns true if
-- the locks of other jobs have held it up, so that the leader must try again.
-- - is_quiet: the leader itself is calling, and needs no notification for that.
create or replace function gaia.wake_job(the_subsystem text, the_key text, is_quiet boolean default false) returns boolean
language plpgsql as $$
declare
    locked gaia.job;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key;
    if not found then
        return false;
    end if;
    -- A signal sent while the erased job was being stored may still have its payload. So erase what is attached to the job again.
    if locked.erased then
        perform gaia.erase_attached(locked);
    end if;
    -- A client may have asked for the result (gaia.add_waiter) just as the job ended, and so missed it. Publish the result again.
    -- That client has not locked the job, so we attach a job that has not ended.
    if locked.finished_at is not null or locked.is_plain then
        perform case when locked.finished_at is null then gaia.attach(array[the_subsystem], array[the_key])
            else gaia.publish_now(the_subsystem, the_key) end
        where exists (select from gaia.waiter where subsystem = the_subsystem and key = the_key);
    end if;
    if locked.is_plain then
        return false;
    elsif not gaia.follow_wake(locked) then
        return false;
    end if;
    insert into gaia.wake (subsystem, key, is_quiet) values (the_subsystem, the_key, wake_job.is_quiet);
    return true;
end $$;

-- Locks the job that a row of gaia.wake names, if that job exists. Returns false if another transaction has locked it.
create or replace function gaia.can_wake(wake gaia.wake) returns boolean
language plpgsql as $$
begin
    return exists (select from gaia.job where subsystem = wake.subsystem and key = wake.key for no key update skip locked)
        or not exists (select from gaia.job where subsystem = wake.subsystem and key = wake.key);
end $$;

-- Processes a batch of gaia.wake for the leader. We skip locked jobs. If a row causes an error, we queue it again and report `failure`.
-- A row that we queue again is quiet and does not count as followed, so the leader pauses before it tries again.
-- Half of the batch is the newest rows, so that a signal is not stuck behind the many rows of a cancelled or retried run.
create or replace function gaia.follow_wakes(rows_max integer, out followed integer, out has_more boolean, out failure text)
language plpgsql as $$
declare
    woken record;
    is_held_up boolean;
begin
    followed := 0;
    for woken in
        with gone as (
            delete from gaia.wake
            where id = any (
                array(select id from gaia.wake where gaia.can_wake(wake) order by id limit rows_max - rows_max / 2 for update skip locked)
                || array(select id from gaia.wake where gaia.can_wake(wake) order by id desc limit rows_max / 2 for update skip locked))
            returning *
        )
        select subsystem, key, count(*) as rows, bool_or(upstream_key is null) as is_for_job,
            array_agg(upstream_subsystem) as subsystems, array_agg(upstream_key) as keys, count(upstream_key) > 0 as is_for_dependencies
        from gone group by subsystem, key order by min(id)
    loop
        begin
            -- gaia.can_wake could not lock a job that did not exist yet. That job may have been stored since, so we lock it here.
            perform from gaia.job where subsystem = woken.subsystem and key = woken.key for no key update skip locked;
            if not found and exists (select from gaia.job where subsystem = woken.subsystem and key = woken.key) then
                insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key, is_quiet)
                select distinct woken.subsystem, woken.key, *, true from unnest(woken.subsystems, woken.keys);
                continue;
            end if;
            is_held_up := case when woken.is_for_job then gaia.wake_job(woken.subsystem, woken.key, is_quiet => true) else false end;
            if woken.is_for_dependencies then
                -- For a clean-up job we must search all that is upstream of it. We stop after 2,000 dependencies, so that other jobs
                -- are not held up. The leader's periodic review does the larger searches.
                perform gaia.follow_upstream(woken.subsystem, woken.key, woken.subsystems, woken.keys, 2000);
            end if;
            followed := followed + case when is_held_up then 0 else woken.rows end;
        exception when others then
            failure := format('%s/%s cannot continue: %s', woken.subsystem, woken.key, sqlerrm);
            insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key, is_quiet)
            select distinct woken.subsystem, woken.key, *, true from unnest(woken.subsystems, woken.keys);
        end;
    end loop;
    perform from gaia.wake order by id desc limit 1;
    has_more := found;
end $$;
