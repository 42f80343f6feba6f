-- How a job ends that must first wait for its children, or undo its steps. See docs/how-to/undo.md.
--
-- gaia.postpone_end stores how the job will end in `ends_as`, and makes it wait. Whenever the leader wakes the job, it does the first
-- of these things that is still needed. It keeps nothing in memory, so a crash between any two transactions loses nothing.
--
--   1. Withdraw the job's waits, stop its children, and wait until they have ended.
--   2. If the job winds down: give up its failed children that have something to undo, and wait for them too.
--   3. If undos are outstanding: make the job due. A worker replays the handler, and runs the undos as steps.
--   4. End the job. If something could not be undone, make it indeterminate instead. After the operator's decision we begin again at 1.

-- Makes a locked job wait, if it cannot end in `new_state` yet. Returns false, and changes nothing, if it can. If the job winds down
-- already, its end stays as it was decided: then only its replay has ended.
-- - is_completion: the job's attempt reports this outcome. It keeps its token, so that we recognise a repeat.
create or replace function gaia.postpone_end(
    locked gaia.job, summary gaia.job_steps, new_state text, error jsonb, the_output text, drops boolean default false,
    is_completion boolean default false)
returns boolean
language plpgsql as $$
declare
    needs constant pg_catalog.record := gaia.ending_needs(locked, new_state, error, drops);
    noted constant pg_catalog.jsonb := jsonb_build_object('attempt', locked.attempt)
        || case locked.state when 'running' then gaia.claim_note(locked.claimed_at, locked.release) else '{}' end || error;
begin
    if not needs.must_wait then
        return false;
    elsif gaia.is_undoing(summary.ending) then
        summary.ending := 'replayed';
        locked.errors := case new_state when 'discarded' then gaia.with_error(locked.errors, noted) else locked.errors end;
    else
        -- A job that has failed can be given up while it still waits for its children. Its error must not be lost.
        locked.errors := coalesce(gaia.with_error(locked.errors, summary.ending_error), locked.errors);
        summary.ending := case when needs.winds_down then 'undoing' else 'stopping' end;
        summary.ends_as := case when drops then 'dropped' else new_state end;
        summary.ending_error := noted;
    end if;
    if locked.erased and locked.state = 'running' then
        summary.ending_error := gaia.without_message(summary.ending_error);
    end if;
    -- The trigger job_changed reads this row when the job's state changes. So we write it first.
    insert into gaia.job_steps (subsystem, key, ending, ends_as, ending_error, ending_since, deferred_token)
    values (
        locked.subsystem, locked.key, summary.ending, summary.ends_as, summary.ending_error, coalesce(summary.ending_since, now()),
        case when is_completion then locked.token else summary.deferred_token end)
    on conflict (key, subsystem) do update
    set ending = excluded.ending, ends_as = excluded.ends_as, ending_error = excluded.ending_error, ending_since = excluded.ending_since,
        deferred_token = excluded.deferred_token;
    perform gaia.store_wait_to_end(
        locked.subsystem, locked.key, locked.errors, case summary.ends_as when 'succeeded' then the_output end, is_completion);
    return true;
end $$;

-- Gives up the failed children of a locked job that winds down. If there are any, the job must wait. See also gaia.stop_children.
create or replace function gaia.give_up_children(caller gaia.job, summary gaia.job_steps, out must_wait boolean, out is_held_up boolean)
language plpgsql as $$
declare
    its_call gaia.step;
    has_progressed boolean := false;
begin
    must_wait := false;
    for its_call in select * from gaia.calls_to_give_up(caller) limit 50 loop
        must_wait := true;
        perform from gaia.job
        where subsystem = its_call.child_subsystem and key = its_call.child_key and state = 'discarded' and not is_dropped
        for no key update skip locked;
        continue when not found;
        has_progressed := true;
        -- The child ends as cancelled and not as dropped, so that a retry of its caller can run it again.
        perform gaia.end_job(its_call.child_subsystem, its_call.child_key, 'cancelled', gaia.new_error(
            'cancelled', 'cancelled', gaia.why_stopped(caller, summary)));
        update gaia.step set is_stopping = true where key = caller.key and subsystem = caller.subsystem and name = its_call.name;
    end loop;
    -- We may have skipped some children, so look again.
    perform gaia.wake_later(caller.subsystem, caller.key) where has_progressed;
    is_held_up := must_wait and not has_progressed;
end $$;

-- Returns the error that keeps a job from ending after its undos have run, or null if all is undone.
create or replace function gaia.undo_error(job gaia.job, summary gaia.job_steps) returns jsonb
language sql stable as $$
    select gaia.new_error('unsafe', code, left(message, 1000)) || jsonb_strip_nulls(jsonb_build_object('step', name))
    from (
        select 1 as rank, step.number, 'undo.failed' as code, its_undo.name, format(
            'the undo of the step ''%s'' has failed: %s', step.name, gaia.readable_json(its_undo.output) ->> 'message') as message
        from gaia.outstanding_undos(job.subsystem, job.key) step, gaia.step_by_name(job.subsystem, job.key, 'undo:' || step.name) its_undo
        where its_undo.state = 'failed'
        union all
        select 2, number, 'undo.missed', name, format(
            'the step ''%s'' needs its undo, but the replay of the handler has not run it; a recorded result may not decode, '
            'or a deploy may have changed the handler', name)
        from gaia.outstanding_undos(job.subsystem, job.key)
        union all
        select 3, number, 'undo.unknown', name, format(
            'the step ''%s'' has no result, but may have had its effect, so it cannot be undone', name)
        from gaia.steps_of(job.subsystem, job.key) step where undo is not null and gaia.is_uncertain(step)
        union all
        select 4, 0, 'undo.lost', null, 'the job ran during a failover or a restore, which may have lost the record of a step with an undo'
        where gaia.may_have_lost_undo(job, summary)
    ) problem
    -- A replay cannot pass a step that it misses, so it misses the later ones too. The earliest is the one to look at.
    order by rank, case code when 'undo.missed' then number else -number end
    limit 1
$$;

-- For a locked job with undeclared undos. Before its replay, we give each step that is done an undo, so that the replay runs those that the
-- handler declares. If the replay and all these undos have succeeded, the other steps have none.
create or replace function gaia.assume_undos(locked gaia.job, summary gaia.job_steps) returns void
language plpgsql as $$
begin
    if summary.ending <> 'replayed' then
        update gaia.step set undo = 'on-cancel'
        where key = locked.key and subsystem = locked.subsystem and undo is null and kind in ('step', 'call') and gaia.is_done(step)
          and within is null and not starts_with(name, 'undo:');
    elsif ((gaia.last_error(locked.errors)).at::timestamptz >= locked.claimed_at) is not true and not exists (
        select from gaia.steps_of(locked.subsystem, locked.key) step where starts_with(name, 'undo:') and not gaia.is_done(step)) then
        update gaia.step set undo = null where key = locked.key and subsystem = locked.subsystem and gaia.is_outstanding(step);
    end if;
end $$;

-- Takes a locked job whose end is decided as far as it can go now. Returns whether locked children hold it up: see gaia.stop_children.
create or replace function gaia.continue_ending(locked gaia.job, summary gaia.job_steps) returns boolean
language plpgsql as $$
declare
    has_undos constant boolean := gaia.is_undoing(summary.ending) and not locked.erased;
    children pg_catalog.record;
    error pg_catalog.jsonb;
begin
    -- If the job does not wait in a step, it is being replayed, or it waits for an operator.
    if locked.waits_for is distinct from 'step' then
        return false;
    end if;
    -- An undo can be a call. We let it go on, unless the replay has ended without waiting for it.
    perform gaia.withdraw_waits(locked, array(
        select name from gaia.steps_of(locked.subsystem, locked.key) step
        where (state = 'waiting' or gaia.is_open_call(step)) and (summary.ending = 'replayed' or not starts_with(name, 'undo:'))));
    children := gaia.stop_children(locked, summary);
    if has_undos and not children.must_wait then
        children := gaia.give_up_children(locked, summary);
    end if;
    if children.must_wait then
        return children.is_held_up;
    end if;
    perform gaia.end_waits(locked, summary);
    if summary.steps_started > 0 then
        error := gaia.interrupted_step(locked.subsystem, locked.key);
    elsif exists (select from gaia.steps_of(locked.subsystem, locked.key) where state = 'waiting') then
        return false;
    elsif has_undos then
        perform gaia.assume_undos(locked, summary) where gaia.has_undeclared_undos(locked, summary);
        error := gaia.undo_error(locked, summary);
    end if;
    if error ->> 'code' = 'undo.missed' and summary.ending <> 'replayed' then
        if locked.not_before > now() then
            update gaia.job set attempt = 0, aged_from = null, crashes = 0 where subsystem = locked.subsystem and key = locked.key;
            perform gaia.make_due(locked.subsystem, locked.key, now());
        end if;
    elsif error is not null then
        perform gaia.store_end(locked.subsystem, locked.key, 'indeterminate', error);
    else
        -- A job that is dropped has its error already.
        perform gaia.store_end(
            locked.subsystem, locked.key, gaia.state_of_end(summary.ends_as), nullif(summary.ending_error, locked.errors -> -1),
            locked.output, drops => summary.ends_as = 'dropped');
    end if;
    return false;
end $$;

-- Offers the final outcome of an attempt to the ledger. Call it before `SQL.complete`, in the same transaction. Returns true if the job
-- cannot end yet: the leader then ends it later, and publishes its result. A repeat of the call returns true again. Returns false if the
-- job can end as given, or if the attempt no longer owns it.
create or replace function gaia.defer_ending(
    the_subsystem text, the_key text, the_token bigint, the_worker bigint, the_epoch integer, new_state text, error text, the_output text)
returns boolean
language plpgsql as $$
declare
    locked gaia.job;
    summary gaia.job_steps;
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    select * into summary from gaia.job_steps_of(the_subsystem, the_key);
    if summary.deferred_token = the_token then
        return true;
    elsif (locked.state, locked.token, locked.worker, locked.epoch) is distinct from ('running'::text, the_token, the_worker, the_epoch)
        or new_state not in ('succeeded', 'discarded', 'cancelled') or summary.steps = 0 and not gaia.may_have_lost_undo(locked, summary)
    then
        return false;
    elsif gaia.postpone_end(
        locked, summary, new_state, error::jsonb || jsonb_build_object('at', gaia.time_text(now())), the_output, is_completion => true)
    then
        return true;
    end if;
    -- For any other state, gaia.wake_relatives does this.
    perform gaia.withdraw_waits(locked) where new_state = 'succeeded';
    return false;
end $$;
