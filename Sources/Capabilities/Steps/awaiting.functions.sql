-- What workflows ask about a job's steps, through the door: what they wait for, and whether a caller still needs its child.

-- Lists the waits that keep a job from going on, and the children that it stops. A sleep and a wait for a signal have no child.
create or replace function gaia.step_waits(the_subsystem text, the_key text)
returns table (child_subsystem text, child_key text, is_stopping boolean)
language sql stable as $$
    select case kind when 'call' then child_subsystem end, case kind when 'call' then child_key end, false
    from gaia.awaited_steps(the_subsystem, the_key) where kind not in ('all', 'first')
    union all
    select child_subsystem, child_key, true from gaia.steps_of(the_subsystem, the_key) step where step.is_stopping
$$;

-- Whether any caller still needs a child's result: the caller is waiting for it, or has stopped and would call it again in a retry.
-- With `heeds_people`, we ignore callers that a person has cancelled, dropped or resolved as discarded.
create or replace function gaia.is_wanted(child gaia.job, heeds_people boolean) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.calls_of(child.subsystem, child.key) step, gaia.job_by_key(step.subsystem, step.key) caller
        where case
            when caller.state = 'succeeded' or gaia.is_followed(step) or heeds_people and gaia.is_given_up(caller) then false
            when step.state = 'skipped' or step.is_skipped then false
            -- The caller is stuck in winding down, and will call nothing but its undos.
            when caller.state = 'indeterminate' and not starts_with(step.name, 'undo:')
                and (select ending is not null from gaia.job_steps_of(caller.subsystem, caller.key)) then false
            -- An operator has given the call its result, or the call was undone. So it never uses this child again.
            when child.state <> 'succeeded' and (gaia.is_done(step) or step.began = 0) then false
            -- Another branch was chosen. The call is made again only if that branch has failed, and a retry reopens the group.
            when step.state = 'withdrawn' and step.member_of is not null and (caller.finished_at is null or not exists (
                select from gaia.steps_of(step.subsystem, step.key) chosen
                where (chosen.name = step.member_of and chosen.kind = 'all'
                    or chosen.member_of = step.member_of and chosen.state in ('failed', 'timed-out')) and not gaia.is_followed(chosen)))
                then false
            when caller.finished_at is null then step.finished_at is null
            else (select not is_child from gaia.job_family_of(caller.subsystem, caller.key)) or gaia.is_wanted(caller, heeds_people) end);
end $$;
