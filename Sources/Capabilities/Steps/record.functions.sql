-- What the recorded steps of a job mean: which were followed by others, which need an undo, and which a replay must reach.

create or replace function gaia.steps_of(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.step_by_name(the_subsystem text, the_key text, the_name text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where subsystem = the_subsystem and key = the_key and name = the_name offset 0 $$;

-- The steps that have called a job.
create or replace function gaia.calls_of(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$ select * from gaia.step where child_subsystem = the_subsystem and child_key = the_key offset 0 $$;

-- Whether a step has had its effect. Its result may be gone.
create or replace function gaia.is_done(step gaia.step) returns boolean
language sql immutable as $$ select step.state in ('succeeded', 'erased', 'unstorable', 'removed') $$;

-- Whether a step may have had its effect, although it has no result. Do not ask this about a step that an attempt is running now.
create or replace function gaia.is_uncertain(step gaia.step) returns boolean
language sql immutable as $$ select step.is_in_doubt or step.state in ('running', 'started') $$;

-- Whether a child has ended without success, and may have had its effect all the same. For example, it was cancelled in the middle of its
-- request. A call with an undo is then in doubt. A child with steps answers for those itself.
create or replace function gaia.leaves_doubt(child gaia.job) returns boolean
language plpgsql stable as $$
begin
    return child.state in ('discarded', 'cancelled') and (select steps = 0 from gaia.job_steps_of(child.subsystem, child.key))
        and not gaia.has_never_run(child)
        and ((select keeps_key from gaia.job_revision_of(child.subsystem, child.key)) or not gaia.was_refused(child))
        -- An operator has found out that it had no effect.
        and (gaia.last_error(child.errors)).kind is distinct from 'resolved';
end $$;

-- Whether a step is a call that has no result yet, and whose child may still run.
create or replace function gaia.is_open_call(step gaia.step) returns boolean
language sql immutable as $$
    select step.kind = 'call' and (step.state = 'waiting' or step.state = 'again' and step.began > 0 and step.child_key is not null)
$$;

create or replace function gaia.is_undone(step gaia.step) returns boolean
language plpgsql stable as $$
begin
    return step.undo is not null
        and exists (select from gaia.step_by_name(step.subsystem, step.key, 'undo:' || step.name) its_undo where gaia.is_done(its_undo));
end $$;

-- Whether a step has had its effect, and its undo must still run if the job winds down.
create or replace function gaia.is_outstanding(step gaia.step) returns boolean
language sql stable as $$ select step.undo is not null and gaia.is_done(step) and not step.is_skipped and not gaia.is_undone(step) $$;

-- Lists the steps whose undos must still run if the job winds down, in the order in which they run.
create or replace function gaia.outstanding_undos(the_subsystem text, the_key text) returns setof gaia.step
language sql stable as $$
    select * from gaia.steps_of(the_subsystem, the_key) step where gaia.is_outstanding(step) order by number desc
$$;

-- Lists the steps in whose bodies a step has run, as far as they have rows.
create or replace function gaia.enclosing_steps(step gaia.step) returns setof gaia.step
language sql stable as $$
    with recursive enclosing as (
        select * from gaia.step_by_name(step.subsystem, step.key, step.within)
        union
        select next.* from enclosing, gaia.step_by_name(enclosing.subsystem, enclosing.key, enclosing.within) next
    )
    select * from enclosing
$$;

-- Lists the steps that have begun after a step had ended. For example, a call fails, and the handler then runs the step 'refund'.
-- A step that was undone does not count. Neither does an enclosing step that has only passed the failure on.
create or replace function gaia.followers(step gaia.step) returns setof gaia.step
language sql stable as $$
    select * from gaia.steps_of(step.subsystem, step.key) follower
    where follower.began > step.steps_before and not starts_with(follower.name, 'undo:') and not gaia.is_undone(follower)
      and (step.within is null or gaia.is_done(follower) or follower.name not in (select name from gaia.enclosing_steps(step)))
$$;

-- Whether the handler has gone on to another step after this one had ended. A retry keeps such a failure (rule 2).
create or replace function gaia.is_followed(step gaia.step) returns boolean
language plpgsql stable as $$
begin
    if (step.steps_before < (select steps_begun from gaia.job_steps_of(step.subsystem, step.key))) is not true then
        return false;
    end if;
    return exists (select from gaia.followers(step));
end $$;

-- Whether a replay must reach this step before it begins a new one. Otherwise a deploy that renames 'charge' would charge again.
create or replace function gaia.is_guarded(step gaia.step, summary gaia.job_steps) returns boolean
language plpgsql stable as $$
begin
    if step.is_skipped or step.is_waived or step.state in ('skipped', 'withdrawn', 'again') or step.kind in ('all', 'first')
        or starts_with(step.name, 'undo:')
        or (case
            when step.state = 'waiting' then step.kind <> 'sleep' or step.until > now()
            when step.undo is not null and (gaia.is_done(step) or gaia.is_uncertain(step)) then true
            when step.kind = 'step' then not step.is_repeatable and gaia.is_done(step)
            -- The wait is over, but the handler may not have seen that yet.
            else step.kind <> 'sleep' and step.awaited_by = summary.waited_token and step.steps_before = summary.steps_begun
        end) is not true
    then
        return false;
    elsif step.within is not null then
        -- A replay does not run the body of a step that has ended, so it cannot reach the steps in that body.
        return not exists (select from gaia.enclosing_steps(step) where finished_at is not null);
    end if;
    return not gaia.is_undone(step);
end $$;

-- Returns the step whose signal the handler could not decode, if the job has failed for that reason. A plain retry reads that signal again.
create or replace function gaia.undecodable_signal(job gaia.job) returns setof gaia.step
language sql stable as $$
    select * from gaia.step_by_name(job.subsystem, job.key, (gaia.last_error(job.errors)).step) step
    where gaia.why_ended(job.state, job.errors) = 'undecodable-step' and step.kind = 'signal' and step.state in ('succeeded', 'unstorable')
$$;

-- Returns the first step that has failed in the job's current attempt and has attempts left. It decides how that attempt ends.
create or replace function gaia.retrying_step(job gaia.job) returns setof gaia.step
language sql stable as $$
    select * from gaia.steps_of(job.subsystem, job.key) step where step.state = 'retrying' and step.token = job.token
    order by step.number limit 1
$$;

-- Returns a step as JSON: `StepResult` in openapi.json. We join texts, so that a result keeps its bytes.
create or replace function gaia.step_document(step gaia.step, summary gaia.job_steps) returns json
language plpgsql stable as $$
declare
    child constant pg_catalog.text := step.child_subsystem || '/' || step.child_key;
    head constant pg_catalog.text := concat(
        '{"state":"', step.state, '","kind":"', step.kind, '"', ',"number":' || step.number, ',"job":' || to_json(child)::text,
        ',"undo":"' || step.undo || '"', ',"within":' || to_json(step.within)::text, ',"failures":' || nullif(step.failures, 0),
        case when gaia.is_guarded(step, summary) then ',"guarded":true' end, case when step.is_skipped then ',"skipped":true' end);
begin
    return (head || case
        when step.state = 'succeeded' or step.kind in ('all', 'first') then ',"output":' || coalesce(step.output, 'null')
        when step.kind = 'step' and step.state in ('failed', 'retrying') then ',"error":' || step.output
        when step.state = 'timed-out' then ',"error":' || json_build_object('code', 'signal.timed-out', 'message', format(
            'the step ''%s'' got no signal ''%s'' in time; a handler can catch that', step.name, step.signal))::text
        when step.state = 'failed' then ',"error":' || json_build_object('code', 'call.failed', 'message', format(
            'the step ''%s'' has called %s, which did not succeed; a handler can catch that',
            step.name, child), 'cause', step.output::json)::text
        when step.state = 'erased' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the result of the step ''%s'' was erased; repeat the step', step.name))::text
        when step.state = 'removed' then ',"error":' || json_build_object('code', 'step.invalid', 'message', format(
            'the step ''%s'' has called a job whose output retention has removed; call one with another key, '
            'then repeat the step', step.name))::text
        when step.state = 'unstorable' then ',"error":' || json_build_object('code', 'step.unstorable', 'message', format(
            'the step ''%s'' is done, but its result was not stored: %s', step.name, step.output::json ->> 'message'),
            'cause', step.output::json)::text
        else '' end || '}')::json;
end $$;

-- Describes a step whose record this release does not know, or returns null. A later release can add kinds and states, and its records stay
-- if you roll it back. We cannot tell whether such a step has had its effect, so its job must not run.
create or replace function gaia.unknown_step(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (
        select min(format('the step ''%s'' has the unknown %s; upgrade the fleet, and retry the job', name, flaw))
        from gaia.step, lateral (
            select case
                when kind not in ('step', 'sleep', 'signal', 'call', 'all', 'first') then format('kind ''%s''', kind)
                when state not in (
                    'running', 'started', 'retrying', 'waiting', 'succeeded', 'failed', 'timed-out', 'withdrawn', 'again', 'skipped',
                    'erased', 'unstorable', 'removed') then format('state ''%s''', state)
                when undo not in ('on-cancel', 'on-failure') then format('undo ''%s''', undo) end as flaw) checked
        where key = the_key and subsystem = the_subsystem and flaw is not null);
end $$;

-- Returns the type and subject of the job whose result a step has copied. These two decide who can read the copy. If that job was deleted,
-- or a newer job has its key, we no longer know its type, and return the name of the subsystem instead.
create or replace function gaia.source_of(the_subsystem text, the_key text, copied_at timestamptz, out type text, out subject text)
language plpgsql stable as $$
begin
    select job.type, job.subject into type, subject from gaia.job_by_key(the_subsystem, the_key) job
    where created_at <= coalesce(copied_at, 'infinity');
    type := coalesce(type, the_subsystem);
end $$;
