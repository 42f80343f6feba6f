-- Whether a job with steps can end at once, or must first wait for its children and undo its steps. gaia.wind_down asks this about
-- every ending. winding.functions.sql says what happens to a job that must wait.

-- Lists the calls of a job whose children have failed, keep steps that need an undo, and are of no use to any other job. A job that
-- winds down gives these children up.
create or replace function gaia.calls_to_give_up(caller gaia.job, depth integer default 0) returns setof gaia.step
language plpgsql stable as $$
begin
    return query
    select step.* from gaia.steps_of(caller.subsystem, caller.key) step, gaia.job_by_key(step.child_subsystem, step.child_key) child
    where step.kind = 'call' and (step.is_waived or not step.is_skipped) and not starts_with(step.name, 'undo:') and case
        when child.state <> 'discarded' or child.is_dropped then false
        when not (select is_child from gaia.job_family_of(child.subsystem, child.key)) then false
        when (select steps = 0 from gaia.job_steps_of(child.subsystem, child.key)) then false
        when exists (
            select from gaia.calls_of(child.subsystem, child.key) other, gaia.job_by_key(other.subsystem, other.key) its_job
            where (other.subsystem, other.key) <> (caller.subsystem, caller.key) and other.state in ('waiting', 'again', 'failed')
              and its_job.state not in ('succeeded', 'cancelled') and not its_job.is_dropped
              and not (select gaia.is_undoing(ending) from gaia.job_steps_of(other.subsystem, other.key))) then false
        else not gaia.has_open_dependents(child.subsystem, child.key) and gaia.needs_undo(child, depth + 1) end;
end $$;

-- Whether a job has steps that were recorded before steps could declare an undo, and its handler has not come to a wait since. Its undos
-- are then in doubt although no step was lost. Only the conversion of a prerelease's database leaves such jobs.
create or replace function gaia.has_undeclared_undos(job gaia.job, summary gaia.job_steps) returns boolean
language sql immutable as $$
    select summary.undos_doubted and not summary.steps_doubted and (job.finished_at is null or summary.ending is not null)
$$;

-- Whether a job may have run a step with an undo that has no row, because a failover or a restore has lost it.
create or replace function gaia.may_have_lost_undo(job gaia.job, summary gaia.job_steps) returns boolean
language plpgsql stable as $$
begin
    if not (summary.undos_doubted and summary.steps_doubted or job.state = 'running') or not job.repeatable
        or not exists (select from gaia.type_with_undo where type = job.type) then
        return false;
    elsif summary.undos_doubted and summary.steps_doubted then
        return true;
    end if;
    -- The flag is set only when the attempt ends: see gaia.doubt_steps.
    return gaia.may_have_lost_steps(job.token);
end $$;

-- Whether a job has something to undo if it winds down now: a step that has had its effect or may have it, or a failed child with one.
-- An erasure removes the results that an undo needs, so an erased job has nothing.
create or replace function gaia.needs_undo(job gaia.job, depth integer default 0) returns boolean
language plpgsql stable as $$
declare
    summary gaia.job_steps;
begin
    if job.erased or job.is_plain and job.state <> 'running' or depth > (gaia.step_limits()).call_depth then
        return false;
    end if;
    select * into summary from gaia.job_steps_of(job.subsystem, job.key);
    if gaia.may_have_lost_undo(job, summary) or gaia.has_undeclared_undos(job, summary) then
        return true;
    elsif summary.steps = 0 then
        return false;
    end if;
    return exists (
        select from gaia.steps_of(job.subsystem, job.key) step
        where step.undo is not null
          and (gaia.is_outstanding(step) or gaia.is_uncertain(step) or gaia.is_open_call(step)
            or step.is_stopping and step.state in ('withdrawn', 'skipped')))
        or exists (select from gaia.calls_to_give_up(job, depth));
end $$;

-- Decides what a job with steps must do before it ends in `new_state` with this error.
-- - is_given_up: an operator has decided that the job will not be retried.
-- - winds_down: its undos must run. That is so unless it succeeds, or fails and keeps its steps for a retry.
-- - must_wait: it cannot end at once.
create or replace function gaia.ending_needs(
    job gaia.job, new_state text, error jsonb, is_given_up boolean, out winds_down boolean, out must_wait boolean)
language plpgsql stable as $$
begin
    winds_down := new_state = 'cancelled' or new_state = 'discarded' and (
        is_given_up or gaia.why_ended(new_state, jsonb_build_array(error)) = 'deadline'
        -- The handler has failed before it has noticed that its job was cancelled.
        or exists (select from gaia.cancellation_by_key(job.subsystem, job.key))
        or (select gaia.run_cancel_reason(run, is_cleanup) is not null from gaia.job_family_of(job.subsystem, job.key))
        or exists (select from gaia.steps_of(job.subsystem, job.key) where undo = 'on-failure'));
    must_wait := (select ending is not null from gaia.job_steps where key = job.key and subsystem = job.subsystem) is true
        or winds_down and gaia.needs_undo(job)
        or exists (
            select from gaia.steps_of(job.subsystem, job.key) step
            where case when gaia.is_open_call(step) or step.is_stopping then gaia.is_live_child(step.child_subsystem, step.child_key) end);
end $$;
