-- What the steps of a job tell an operator before a retry: what is in its way, and what it would do. These functions change nothing.

-- Whether the handler caught the failure of this step, ran other steps such as a refund, and then failed with the same error.
create or replace function gaia.is_thrown_again(job gaia.job, step gaia.step) returns boolean
language sql stable as $$
    select (job.state = 'discarded' and step.state in ('failed', 'timed-out') and (gaia.last_error(job.errors)).step = step.name
        and gaia.is_followed(step)) is true
$$;

-- Returns why the steps of a job keep it from being retried, or null. `other` names the step in the way.
-- - is_named: the operator asked for this specific job. repeat: the steps that the operator wants to run again.
create or replace function gaia.step_objection(stored gaia.job, is_named boolean, repeat text[], out reason text, out other text)
language plpgsql stable as $$
begin
    select case past.state when 'started' then 'step-indeterminate' else 'handled' end, past.name into reason, other
    from gaia.steps_of(stored.subsystem, stored.key) past
    where (past.state = 'started' or gaia.is_thrown_again(stored, past)) and past.name <> all (repeat)
    order by past.number limit 1;
    if found then
        return;
    end if;
    -- The job would read the same signal, and fail again. Only a deploy can change that, and a deploy starts new workers.
    select 'undecodable-signal', name into reason, other from gaia.undecodable_signal(stored)
    where not is_named and not exists (
        select from gaia.worker where stored.subsystem = any (subsystems) and mode <> 'intake' and started_at > stored.finished_at);
end $$;

-- Lists the discarded and cancelled children that a job would call again after a retry, in the order of their steps.
create or replace function gaia.children_to_retry(caller gaia.job, repeat text[]) returns setof gaia.job
language sql stable as $$
    select child.*
    from (
        select * from gaia.steps_to_reopen(caller, repeat) where kind = 'call' and state <> 'succeeded'
        union all
        select * from gaia.steps_of(caller.subsystem, caller.key)
        where kind = 'call' and state = 'again' and (select ending is null from gaia.job_steps_of(caller.subsystem, caller.key))
    ) step, gaia.job_by_key(step.child_subsystem, step.child_key) child
    where child.state in ('discarded', 'cancelled')
    order by step.number
$$;

-- Returns why one of the steps in `repeat` cannot be repeated, or null.
create or replace function gaia.flaw_in_repeat(job gaia.job, repeat text[]) returns text
language plpgsql stable as $$
declare
    flaw text;
begin
    select min(case
        when step.name is null or step.state in ('waiting', 'again') then format(
            '%s/%s has no result of a step ''%s'', so there is nothing to repeat: a step without a result runs anyway; see: %s',
            job.subsystem, job.key, left(given.name, 200), gaia.shell_command('gaia job steps %s', job.subsystem || '/' || job.key))
        when step.state not in ('failed', 'withdrawn') and not gaia.is_undone(step)
            and not starts_with(step.child_key, 'call/') then format(
            'the step ''%s'' calls %s/%s by its key, and that job has succeeded; to do its work again, send a job with another key',
            step.name, step.child_subsystem, step.child_key) end)
    into flaw
    from unnest(repeat) given (name) left join gaia.steps_of(job.subsystem, job.key) step on step.name = given.name;
    if flaw is null and exists (select from unnest(repeat) name where not starts_with(name, 'undo:'))
        and (select ending is not null from gaia.job_steps_of(job.subsystem, job.key)) then
        flaw := format('the job is ending, so only its undos can run; decide about its other steps with gaia job resolve; see: %s',
            gaia.shell_command('gaia job explain %s', job.subsystem || '/' || job.key));
    end if;
    return flaw;
end $$;

-- Names the steps that an operator must look at: those that are indeterminate, and gaia.undecodable_signal. There is always one row.
create or replace function gaia.steps_in_the_way(job gaia.job) returns table (started_steps text[], undecodable_signal text)
language sql stable as $$
    select array(select name from gaia.steps_of(job.subsystem, job.key) where state = 'started' order by number),
        (select name from gaia.undecodable_signal(job))
$$;

-- Names the first 1,000 gaia.followers of a step.
create or replace function gaia.steps_after(job gaia.job, the_step text) returns text[]
language sql stable as $$
    select array(
        select later.name from gaia.step_by_name(job.subsystem, job.key, the_step) step, gaia.followers(step) later
        order by later.began limit 1000)
$$;

-- Returns a step that has enqueued `child`, has succeeded, and does not run again, or null. It can be a step around the one that has
-- enqueued the child. `reopened` names the steps that the retry runs again.
create or replace function gaia.keeping_step(child gaia.job, reopened text[]) returns text
language sql stable as $$
    select kept.name
    from gaia.job_family_of(child.subsystem, child.key) family, unnest(family.planned_in) given (name),
        gaia.step_by_name(family.parent_subsystem, family.parent_key, given.name) step,
        lateral (select step.* union all select * from gaia.enclosing_steps(step)) kept
    where gaia.is_done(kept) and kept.name <> all (reopened)
    order by kept.number limit 1
$$;

-- Returns the lines of a retry's preview for the steps of one job. It includes the children that the job would call again: in their own
-- lines, `step` is null. `job` is SUBSYSTEM/KEY, and `action` is 'run', 'repeat', 'keep' or 'leave'.
create or replace function gaia.step_lines(stored gaia.job, repeat text[]) returns table (job text, step text, action text, reason text)
language plpgsql stable as $$
declare
    summary gaia.job_steps;
    past gaia.step;
    child gaia.job;
    reopened text[];
begin
    select * into summary from gaia.job_steps_of(stored.subsystem, stored.key);
    if summary.steps = 0 then
        return;
    end if;
    job := stored.subsystem || '/' || stored.key;
    reopened := gaia.names_to_reopen(stored, repeat);
    for past in select * from gaia.steps_of(stored.subsystem, stored.key) order by number loop
        -- If the job winds down, a retry only runs its undos. Otherwise it runs none. Groups are no work of their own.
        continue when past.name <> all (repeat) and (past.kind in ('all', 'first') or past.state = 'skipped' or case
            when starts_with(past.name, 'undo:') then summary.ending is null
            when summary.ending is not null then not gaia.is_done(past)
            else past.state = 'withdrawn' and past.name <> all (reopened) end);
        select * into child from gaia.job_by_key(past.child_subsystem, past.child_key);
        step := past.name;
        action := case
            when past.name = any (repeat) then 'repeat'
            when past.state in ('failed', 'timed-out') and past.name <> all (reopened) then 'leave'
            when gaia.is_done(past) then case when past.name = any (reopened) then 'run' else 'keep' end
            when child.state = 'succeeded' and past.began > 0 then 'keep' else 'run' end;
        reason := case action
            when 'repeat' then past.state when 'leave' then 'caught' when 'run' then case when gaia.is_done(past) then 'undone' end end;
        return next;
        if action in ('run', 'repeat') and child.state in ('discarded', 'cancelled') and not gaia.is_done(past) then
            return query select child.subsystem || '/' || child.key, null::text, 'run', null::text;
            return query select * from gaia.step_lines(child, '{}');
        end if;
    end loop;
end $$;

-- Returns the position of a step in its job, which is given as SUBSYSTEM/KEY.
create or replace function gaia.step_number(job text, the_step text) returns integer
language sql stable strict as $$
    select number from gaia.step_by_name(split_part(job, '/', 1), substr(job, strpos(job, '/') + 1), the_step)
$$;
