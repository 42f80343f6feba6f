-- Children that several jobs share. See "Shared children" in docs/how-to/workflows.md.
--
-- For example, the runs 'monday' and 'tuesday' both call the job api/rates by its key. The first call creates it, in the run 'monday'.
-- If that run is cancelled, api/rates moves to 'tuesday' and goes on. So every claim can still decide by the job's own run alone.

-- Lists the jobs that still need this job's result: they wait for it in a call, or name it in `after`. A job can appear twice.
-- An indeterminate caller counts, because an operator may let it go on. A caller whose end is decided needs only the calls of its undos.
create or replace function gaia.jobs_that_need(the_subsystem text, the_key text) returns setof gaia.job
language sql stable as $$
    select caller.* from gaia.calls_of(the_subsystem, the_key) step, gaia.job_by_key(step.subsystem, step.key) caller
    where step.state in ('waiting', 'again') and caller.state not in ('succeeded', 'discarded', 'cancelled')
      and (starts_with(step.name, 'undo:') or (select ending is null from gaia.job_steps_of(step.subsystem, step.key)))
    union all
    select dependent.*
    from gaia.dependencies_on(the_subsystem || '/' || the_key) dependency, gaia.job_by_key(dependency.subsystem, dependency.key) dependent
    where dependency.state not in ('met', 'closed') and not dependency.always and dependency.plan_token is null
      and dependent.waits_for = 'jobs'
$$;

-- Lists a job and the jobs of its run that work for it: those that it has enqueued or called, their children, and so on.
create or replace function gaia.family_of(head gaia.job) returns table (subsystem text, key text)
language sql stable as $$
    with recursive family (subsystem, key) as (
        select head.subsystem, head.key
        union
        select child.subsystem, child.key
        from family, gaia.job_by_key(family.subsystem, family.key) member, lateral (
            select made.subsystem, made.key, made.run, made.has_own_run
            from gaia.children_of(member) job, gaia.job_family_of(job.subsystem, job.key) made
            union all
            select called.subsystem, called.key, called.run, called.has_own_run
            from gaia.steps_of(member.subsystem, member.key) step, gaia.job_family_of(step.child_subsystem, step.child_key) called
            where called.is_child and step.state in ('waiting', 'again')) child
        where child.run is not distinct from (select run from gaia.job_family_of(head.subsystem, head.key)) and not child.has_own_run
    )
    select * from family
$$;

-- Returns what a child gets when it moves to a job that needs it. The child of a job that winds down counts as clean-up.
create or replace function gaia.run_of_heir(heir gaia.job) returns table (run text, is_cleanup boolean)
language sql stable as $$
    select family.run, family.is_cleanup or gaia.is_undoing(summary.ending)
    from gaia.job_family_of(heir.subsystem, heir.key) family, gaia.job_steps_of(heir.subsystem, heir.key) summary
$$;

-- Whether a child can move into the run of a job that needs it, from gaia.run_of_heir. That run must not be cancelled too.
create or replace function gaia.can_inherit(the_run text, is_cleanup boolean, child gaia.job_family) returns boolean
language sql stable as $$
    select child.is_child and not child.has_own_run and gaia.run_cancel_reason(child.run, child.is_cleanup) is not null
        and gaia.run_cancel_reason(the_run, is_cleanup) is null
$$;

-- Moves a locked child into another run, together with the jobs that work for it. Those that have succeeded stay where they are.
create or replace function gaia.move_child(child gaia.job, the_run text, makes_cleanup boolean) returns void
language plpgsql as $$
declare
    subsystems pg_catalog.text[];
    keys pg_catalog.text[];
begin
    select array_agg(locked.subsystem), array_agg(locked.key) into subsystems, keys
    from (select * from gaia.family_of(child) order by subsystem, key) member, lateral (
        select subsystem, key from gaia.job
        where subsystem = member.subsystem and key = member.key and state <> 'succeeded' for no key update) locked;
    update gaia.job_family set run = the_run, is_cleanup = is_cleanup or makes_cleanup, outlived = false
    where ctid = any (array(
        select (select ctid from gaia.job_family where key = member.key and subsystem = member.subsystem)
        from unnest(subsystems, keys) as member (subsystem, key)));
end $$;

-- Call this before you cancel a locked job because of its run. If it is a child that a job outside that cancellation needs, we move it to
-- the oldest such job, and return true. If the leader would have to wait for a lock, we also return true, and look at the child again.
create or replace function gaia.hand_over(child gaia.job) returns boolean
language plpgsql set lock_timeout = '200ms' as $$
declare
    heir pg_catalog.record;
begin
    select offered.* into heir
    from gaia.job_family_of(child.subsystem, child.key) family, gaia.jobs_that_need(child.subsystem, child.key) needer,
        gaia.run_of_heir(needer) offered
    where gaia.can_inherit(offered.run, offered.is_cleanup, family) order by needer.created_at, needer.subsystem, needer.key limit 1;
    if not found then
        return false;
    end if;
    begin
        perform gaia.move_child(child, heir.run, heir.is_cleanup);
    exception when lock_not_available then
        perform gaia.wake_later(child.subsystem, child.key);
    end;
    return true;
end $$;

-- Hands over the shared children of a run in the transaction that cancels it. Otherwise a claim could cancel one before the leader has
-- reached it. If we miss one, for example because the second call commits at the same time, that caller runs it again: see gaia.is_orphan.
create or replace function gaia.spare_shared_children(the_run text) returns void
language plpgsql as $$
declare
    children_max constant integer := 10000;
    listed pg_catalog.record;
    locked gaia.job;
begin
    for listed in
        select subsystem, key
        from (
            select subsystem, key, family from gaia.job_family family
            where run = the_run and is_child and (select finished_at is null from gaia.job_by_key(family.subsystem, family.key))
            limit children_max) child
        where exists (
            select from gaia.jobs_that_need(child.subsystem, child.key) needer, gaia.run_of_heir(needer) offered
            where gaia.can_inherit(offered.run, offered.is_cleanup, child.family))
        order by subsystem, key
    loop
        select * into locked from gaia.job where subsystem = listed.subsystem and key = listed.key for no key update;
        perform gaia.hand_over(locked) where locked.finished_at is null;
    end loop;
end $$;

-- Call this when a job has stopped waiting for an upstream job. If that is a child whose callers have gone, it was spared only for jobs
-- like this one, so we cancel it with the last of them. Returns false if the child is locked, and the leader must try again.
create or replace function gaia.release_child(the_subsystem text, the_key text, dependent text) returns boolean
language plpgsql as $$
begin
    if not exists (
        select from gaia.job_by_key(the_subsystem, the_key) job, gaia.job_family_of(job.subsystem, job.key) family
        where job.finished_at is null and family.is_child) then
        return true;
    end if;
    perform from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
    if not found then
        return false;
    elsif exists (select from gaia.jobs_that_need(the_subsystem, the_key)) then
        return true;
    end if;
    return gaia.cancel_at_once(the_subsystem, the_key, format('its callers have stopped, and %s no longer waits for it', dependent));
end $$;
