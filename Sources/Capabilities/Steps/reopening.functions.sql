-- What a retry does with the steps of a job: which of them run again, and which get new idempotency keys. See rules 1 and 2 of
-- docs/guarantees.md.

create or replace function gaia.step_names(job gaia.job) returns text[]
language sql stable as $$ select array(select name from gaia.steps_of(job.subsystem, job.key)) $$;

-- Lists the steps that a retry of a job runs again. `repeat` lists those that the operator has named.
create or replace function gaia.steps_to_reopen(job gaia.job, repeat text[]) returns setof gaia.step
language sql stable as $$
    with steps as materialized (
        select step, step.name in (select unnest(repeat)) or case
            -- The job goes on winding down, so only its undos run.
            when (select ending is not null from gaia.job_steps_of(job.subsystem, job.key)) then
                starts_with(step.name, 'undo:') and step.state in ('failed', 'retrying', 'withdrawn')
            -- Its open waits must stay guarded, so that the job stops again if its code has not changed.
            when (gaia.last_error(job.errors)).code = 'step.skipped' and (select gaia.has_skipped_step(job)) then false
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

create or replace function gaia.names_to_reopen(job gaia.job, repeat text[]) returns text[]
language sql stable as $$ select array(select name from gaia.steps_to_reopen(job, repeat)) $$;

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

-- Gives these steps of a locked job new idempotency keys.
create or replace function gaia.revise_steps(locked gaia.job, names text[]) returns void
language sql as $$
    insert into gaia.job_revision as earlier (subsystem, key, revisions)
    values (locked.subsystem, locked.key, gaia.with_revision(null, names))
    on conflict (key, subsystem) do update set revisions = gaia.with_revision(earlier.revisions, names)
$$;

-- Lets the gaia.steps_to_reopen of a locked job run again.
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
    perform gaia.revise_steps(locked, chosen.revised) where chosen.revised is not null;
    perform gaia.reopen_rows(locked, chosen.names);
end $$;

-- Prepares the steps of a locked job for a retry. Call it before gaia.restart_jobs.
-- - repeat: the steps that the operator has named. is_corrected: the job gets a new payload.
create or replace function gaia.restart_steps(locked gaia.job, repeat text[], is_corrected boolean) returns void
language plpgsql as $$
declare
    summary gaia.job_steps;
begin
    select * into summary from gaia.job_steps_of(locked.subsystem, locked.key);
    -- A failover or a restore may have lost records of this job's steps, so the job stopped at a step that may have run. By retrying,
    -- the operator says that the step did not run. Then no later step ran either, and we can trust the records again.
    -- A job that winds down may have stopped for another reason, and then the operator has not looked for lost steps yet.
    if summary.steps_doubted and locked.state = 'indeterminate' and not gaia.has_skipped_step(locked)
        and (summary.ending is null or summary.steps_started > 0 or (gaia.last_error(locked.errors)).code = 'undo.lost') then
        update gaia.job_steps set steps_doubted = false, undos_doubted = false where key = locked.key and subsystem = locked.subsystem;
    end if;
    if summary.steps > 0 then
        perform gaia.reopen_steps(locked, repeat, is_corrected);
    end if;
end $$;
