-- How a job ends that must first wait for its children, or undo its steps. See docs/how-to/undo.md.
--
-- gaia.end_job has stored how the job will end in `ends_as`, and has made it wait. Whenever the leader wakes the job, it does the first
-- of these things that is still needed. It keeps nothing in memory, so a crash between any two transactions loses nothing.
--
--   1. Withdraw the job's waits, stop its children, and wait until they have ended.
--   2. If the job winds down: give up its failed children that have something to undo, and wait for them too.
--   3. If undos are outstanding: make the job due. A worker replays the handler, and runs the undos as steps.
--   4. End the job. If something could not be undone, make it indeterminate instead. After the operator's decision we begin again at 1.

-- Gives up the failed children of a locked job that winds down. Returns true if there are any, so that the job must wait.
create or replace function gaia.give_up_children(caller gaia.job) returns boolean
language plpgsql as $$
declare
    its_call gaia.step;
    has_children boolean := false;
    has_progressed boolean := false;
begin
    for its_call in select * from gaia.calls_to_give_up(caller) limit 50 loop
        has_children := true;
        perform from gaia.job
        where subsystem = its_call.child_subsystem and key = its_call.child_key and state = 'discarded' and not is_dropped
        for no key update skip locked;
        continue when not found;
        has_progressed := true;
        -- The child ends as cancelled and not as dropped, so that a retry of its caller can run it again.
        perform gaia.end_job(its_call.child_subsystem, its_call.child_key, 'cancelled', gaia.new_error(
            'cancelled', 'cancelled', gaia.why_stopped(caller)));
        update gaia.step set is_stopping = true where key = caller.key and subsystem = caller.subsystem and name = its_call.name;
    end loop;
    -- We may have skipped some children, so look again.
    perform gaia.wake_for_children(caller, has_progressed) where has_children;
    return has_children;
end $$;

-- Returns the error that keeps a job from ending after its undos have run, or null if all is undone.
create or replace function gaia.undo_error(job gaia.job) returns jsonb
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
        where gaia.may_have_lost_undo(job)
    ) problem
    -- A replay cannot pass a step that it misses, so it misses the later ones too. The earliest is the one to look at.
    order by rank, case code when 'undo.missed' then number else -number end
    limit 1
$$;

-- For a locked job with undeclared undos. Before its replay, we give each step that is done an undo, so that the replay runs those that the
-- handler declares. If the replay and all these undos have succeeded, the other steps have none.
create or replace function gaia.assume_undos(locked gaia.job) returns void
language plpgsql as $$
begin
    if not locked.is_replayed then
        update gaia.step set undo = 'on-cancel'
        where key = locked.key and subsystem = locked.subsystem and undo is null and kind in ('step', 'call') and gaia.is_done(step)
          and within is null and not starts_with(name, 'undo:');
    elsif ((gaia.last_error(locked.errors)).at::timestamptz >= locked.claimed_at) is not true and not exists (
        select from gaia.steps_of(locked.subsystem, locked.key) step where starts_with(name, 'undo:') and not gaia.is_done(step)) then
        update gaia.step set undo = null where key = locked.key and subsystem = locked.subsystem and gaia.is_outstanding(step);
    end if;
end $$;

-- Takes a locked job whose end is decided as far as it can go now.
create or replace function gaia.continue_ending(locked gaia.job) returns void
language plpgsql as $$
declare
    has_undos constant boolean := locked.is_undoing and not locked.erased;
    error pg_catalog.jsonb;
begin
    -- If the job does not wait in a step, it is being replayed, or it waits for an operator.
    if locked.waits_for is distinct from 'step' then
        return;
    end if;
    -- An undo can be a call. We let it go on, unless the replay has ended without waiting for it.
    perform gaia.withdraw_waits(locked, array(
        select name from gaia.steps_of(locked.subsystem, locked.key) step
        where (state = 'waiting' or gaia.is_open_call(step)) and (locked.is_replayed or not starts_with(name, 'undo:'))));
    if gaia.stop_children(locked) then
        return;
    elsif has_undos and gaia.give_up_children(locked) then
        return;
    end if;
    perform gaia.end_waits(locked);
    if locked.steps_started > 0 then
        error := gaia.error_of(locked.subsystem, locked.key, 'step', locked.attempt, null);
    elsif exists (select from gaia.steps_of(locked.subsystem, locked.key) where state = 'waiting') then
        return;
    elsif has_undos then
        perform gaia.assume_undos(locked) where gaia.has_undeclared_undos(locked);
        error := gaia.undo_error(locked);
    end if;
    if error ->> 'code' = 'undo.missed' and not locked.is_replayed then
        if locked.not_before > now() then
            update gaia.job set attempt = 0, aged_from = null, crashes = 0 where subsystem = locked.subsystem and key = locked.key;
            perform gaia.make_due(locked.subsystem, locked.key, now());
        end if;
    elsif error is not null then
        perform gaia.store_end(locked.subsystem, locked.key, 'indeterminate', error);
    else
        -- A job that is dropped has its error already.
        perform gaia.store_end(
            locked.subsystem, locked.key, locked.ends_as, nullif(locked.ending_error, locked.errors -> -1), locked.output,
            drops => locked.ending_drops);
    end if;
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
begin
    select * into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if locked.deferred_token = the_token then
        return true;
    elsif (locked.state, locked.token, locked.worker, locked.epoch) is distinct from ('running'::text, the_token, the_worker, the_epoch)
        or new_state not in ('succeeded', 'discarded', 'cancelled') or locked.steps = 0 and not gaia.may_have_lost_undo(locked) then
        return false;
    elsif gaia.postpone_end(
        locked, new_state, error::jsonb || jsonb_build_object('at', gaia.time_text(now())), the_output, is_completion => true) then
        return true;
    end if;
    -- For any other state, the trigger job_changed does this.
    perform gaia.withdraw_waits(locked) where new_state = 'succeeded';
    return false;
end $$;
