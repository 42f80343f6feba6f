-- What a retry does with the steps of a job: which of them run again, and which get new idempotency keys. See rules 1 and 2 of
-- docs/guarantees.md.

-- Returns the steps of one job that an operator has asked to repeat. The other arguments are those of gaia.run_again: `repeat` names either
-- steps of the first job, or whole jobs.
create or replace function gaia.steps_to_repeat(job gaia.job, subsystems text[], keys text[], is_named boolean, repeat text[])
returns text[]
language sql stable as $$
    select case
        when not is_named and job.subsystem || '/' || job.key = any (repeat) then
            array(select name from gaia.steps_of(job.subsystem, job.key))
        when (job.subsystem, job.key) = (subsystems[1], keys[1]) then repeat else '{}' end
$$;

-- Lists the steps that a retry of a job runs again. `repeat` lists those that the operator has named.
create or replace function gaia.steps_to_reopen(job gaia.job, repeat text[]) returns setof gaia.step
language sql stable as $$
    with steps as materialized (
        select step, step.name in (select unnest(repeat)) or case
            -- The job goes on winding down, so only its undos run.
            when job.ends_as is not null then starts_with(step.name, 'undo:') and step.state in ('failed', 'retrying', 'withdrawn')
            -- Its open waits must stay guarded, so that the job stops again if its code has not changed.
            when gaia.has_skipped_step(job) and (gaia.last_error(job.errors)).code = 'step.skipped' then false
            when starts_with(step.name, 'undo:') then step.state <> 'started'
            when step.kind = 'all' or step.state in ('failed', 'timed-out') then not gaia.is_followed(step)
            when step.state = 'withdrawn' then step.member_of is null
            when step.state = 'waiting' then
                (select state in ('discarded', 'cancelled') from gaia.job_by_key(step.child_subsystem, step.child_key)) is true
            else step.state in ('running', 'retrying') or gaia.is_undone(step) end as is_reopened
        from gaia.steps_of(job.subsystem, job.key) step
    ), groups as materialized (
        select (step).name from steps where is_reopened and (step).kind in ('all', 'first')
        union
        -- The only member of a group that is not withdrawn is the winner of a `first`.
        select (step).member_of from steps where is_reopened and (step).state <> 'withdrawn' and (step).member_of is not null
    )
    select (step).* from steps
    where is_reopened or (step).name in (select name from groups)
        or (step).state = 'withdrawn' and (step).member_of in (select name from groups)
$$;

-- Whether a step that runs again gets a new idempotency key. If we do not know what came of its request, it keeps its key, so that the
-- service recognises the repeat. A call whose child has not succeeded keeps its child.
-- - is_repeated: the operator has named the step.
-- - is_corrected: the job gets a new payload.
create or replace function gaia.gets_new_key(step gaia.step, is_repeated boolean, is_corrected boolean) returns boolean
language sql stable as $$
    select case
        when step.kind not in ('step', 'call') then false
        when gaia.is_done(step) then true
        when step.kind = 'call' then false
        when step.state = 'failed' and gaia.readable_json(step.output) ->> 'kind' = 'permanent' then
            is_repeated or is_corrected and not step.keeps_key
        else is_repeated and not gaia.is_uncertain(step) end
$$;

-- Prepares the steps of a locked job for a retry: see gaia.steps_to_reopen.
create or replace function gaia.reopen_steps(locked gaia.job, repeat text[], is_corrected boolean) returns void
language plpgsql as $$
declare
    chosen pg_catalog.record;
begin
    select coalesce(array_agg(name), '{}') as names, array_agg(name) filter (where is_revised) as revised,
        array_agg(name) filter (where is_taken_back) as taken_back,
        array_agg(name) filter (where name in (select unnest(repeat))) as repeated
    into chosen
    from (
        select name, gaia.gets_new_key(step, name in (select unnest(repeat)), is_corrected) as is_revised,
            gaia.is_undone(step) or starts_with(name, 'undo:') and gaia.is_done(step) as is_taken_back
        from gaia.steps_to_reopen(locked, repeat) step) reopened;
    -- A request of the old payload may have had its effect. If the service now refuses the new payload, that says nothing about it.
    update gaia.step set keeps_key = true
    where is_corrected and key = locked.key and subsystem = locked.subsystem and kind = 'step' and not gaia.is_done(step)
      and (failures > 0 or gaia.is_uncertain(step));
    -- A call that was undone keeps the key of its child, so that gaia.write_wait can refuse to use that child again.
    update gaia.step
    set keeps_key = false, began = case when name in (select unnest(chosen.taken_back)) then 0 else began end,
        child_key = case when name in (select unnest(chosen.taken_back)) then child_key end,
        child_subsystem = case when name in (select unnest(chosen.taken_back)) then child_subsystem end
    where key = locked.key and subsystem = locked.subsystem and name = any (chosen.revised);
    -- Delete the signal that a repeated step has read. Otherwise the step would read it again, and nobody could replace a bad signal.
    delete from gaia.signal where key = locked.key and subsystem = locked.subsystem and read_by in (select unnest(chosen.repeated));
    -- A repeated sleep begins again. A step that is repeated can let the branch succeed that has stopped its group.
    update gaia.step set until = null, can_resume = kind = 'all'
    where chosen.repeated is not null and key = locked.key and subsystem = locked.subsystem
      and (kind = 'all' or name in (select unnest(chosen.repeated)));
    update gaia.job set revisions = gaia.with_revision(revisions, chosen.revised)
    where subsystem = locked.subsystem and key = locked.key and chosen.revised is not null;
    perform gaia.reopen_rows(locked, chosen.names);
end $$;
