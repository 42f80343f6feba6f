-- How a bulk cancel treats called children. An operator who cancels a run's jobs does not decide about the jobs of other runs, so a child
-- that they share must go on. But a filter that matches a child and none of its callers is a decision about that child.

-- Whether an action has counted this job, and has not acted on it yet.
create or replace function gaia.is_in_bulk(the_id text, the_subsystem text, the_key text) returns boolean
language sql stable as $$
    select exists (select from gaia.bulk_job where key = the_key and subsystem = the_subsystem and action = the_id)
$$;

-- Call this when a cancel has counted all its jobs. We take out the children that other jobs need, with the jobs that work for them.
-- Returns the action with its new counts.
create or replace function gaia.bulk_spare(inout bulk gaia.bulk_action)
language plpgsql set enable_seqscan = off set jit = off as $$
begin
    update gaia.bulk_job counted set follows_caller = true
    where action = bulk.id and is_child and exists (
        select from gaia.open_callers(counted.subsystem, counted.key) caller
        where gaia.is_in_bulk(bulk.id, caller.subsystem, caller.key));
    with shared as materialized (
        select distinct member.subsystem, member.key
        from gaia.bulk_job counted, gaia.job_by_key(counted.subsystem, counted.key) child,
            gaia.job_family_of(counted.subsystem, counted.key) family, gaia.family_of(child) member
        where counted.action = bulk.id and counted.is_child and exists (
            select from gaia.jobs_that_need(child.subsystem, child.key) needer
            where not gaia.is_in_bulk(bulk.id, needer.subsystem, needer.key) and (counted.follows_caller
                or bulk.filter ->> 'run' <> '' and not family.has_own_run
                    and family.run is distinct from (select run from gaia.job_family_of(needer.subsystem, needer.key))))
    ), spared as (
        delete from gaia.bulk_job
        where key = any (array(select key from shared)) and action = bulk.id and (subsystem, key) in (select * from shared)
        returning (select state from gaia.job_by_key(bulk_job.subsystem, bulk_job.key))
    ), states as (
        select state, count(*) as jobs from spared group by state
    )
    select bulk.jobs - coalesce(sum(jobs), 0),
        gaia.add_counts(bulk.left_alone, case when count(*) > 0 then jsonb_build_object('shared', sum(jobs)) end),
        (select coalesce(jsonb_object_agg(key, value), '{}')
            from jsonb_each(gaia.add_counts(bulk.states, (select jsonb_object_agg(state, -jobs) from states))) where value > '0')
    into bulk.jobs, bulk.left_alone, bulk.states
    from states;
end $$;

-- Cancels a locked child whose caller the same action cancels. That is no decision about the child, so a later caller can run it again.
-- If a job still needs the child, we leave it: it is stopped with the last of them. Returns false if we must try again later.
create or replace function gaia.cancel_with_caller(child gaia.job, the_reason text) returns boolean
language plpgsql as $$
begin
    if exists (select from gaia.jobs_that_need(child.subsystem, child.key)) then
        return true;
    end if;
    return gaia.cancel_at_once(child.subsystem, child.key, the_reason);
end $$;
