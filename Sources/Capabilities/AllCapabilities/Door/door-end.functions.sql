-- Can it end: what can hold up the end of a job, and who must hear of it.
-- Door.swift has the rules of the door.

-- Returns an error if the job's attempt has begun something that must not be repeated, and has not finished it.
create or replace function gaia.interruption_of(job gaia.job) returns jsonb
language sql stable as $$ select case when not job.is_plain then gaia.interrupted_step(job.subsystem, job.key) end $$;

-- Returns a job's final state if that is already decided, or else null. is_undoing: it first undoes what it has done.
create or replace function gaia.ending_of(the_subsystem text, the_key text) returns table (ends_as text, is_undoing boolean)
language sql stable as $$ select ends_as, undo_reason is not null from gaia.step_summary(the_subsystem, the_key) $$;

-- Whether a cancellation still changes a job that has ended, or whose end is decided.
create or replace function gaia.can_give_up(job gaia.job, is_decision boolean) returns boolean
language sql stable as $$ select gaia.has_skipped_step(job) or is_decision and gaia.has_failed_with_undos(job) $$;

-- Whether gaia.take_over_end would take over.
create or replace function gaia.must_wait_to_end(job gaia.job, new_state text, error jsonb) returns boolean
language sql stable as $$ select (gaia.ending_needs(job, new_state, error, false)).must_wait $$;

-- Offers the end of a job. True means that the job cannot end yet, and that a capability ends it later. See gaia.store_end.
create or replace function gaia.take_over_end(locked gaia.job, new_state text, error jsonb, the_output text, drops boolean) returns boolean
language sql as $$ select gaia.wind_down(locked, new_state, error, the_output, drops) $$;

-- The same for the outcome of an attempt. It locks the job itself.
create or replace function gaia.take_over_outcome(
    the_subsystem text, the_key text, the_token bigint, the_worker bigint, the_epoch integer, new_state text, error text, the_output text)
returns boolean
language sql as $$ select gaia.defer_ending(the_subsystem, the_key, the_token, the_worker, the_epoch, new_state, error, the_output) $$;

-- The ledger is about to store the end of a job.
create or replace function gaia.prepare_end(the_subsystem text, the_key text, new_state text) returns void
language sql as $$ select gaia.close_ending(the_subsystem, the_key, new_state) $$;

-- A failover or a restore may have lost what this attempt has recorded. Ask this about a plain job too.
create or replace function gaia.doubt_attempt(running gaia.job) returns void
language sql as $$ select gaia.doubt_steps(running) $$;

-- Workers have completed the attempts of these jobs. For most successes, gaia.state_changed is not called.
create or replace function gaia.attempts_ended(subsystems text[], keys text[]) returns void
language plpgsql strict set plan_cache_mode = force_generic_plan as $$
begin
    -- Most batches concern nobody, and one statement finds that out for less than the calls would cost.
    perform case when bool_or(exists (select from gaia.dependencies_on(given.subsystem || '/' || given.key)))
            then gaia.wake_dependents_of(subsystems, keys) end,
        case when bool_or(has_callers) then gaia.wake_callers_of(subsystems, keys) end,
        case when bool_or(exists (select from gaia.filing_of(given.subsystem, given.key))) then gaia.refile_succeeded(subsystems, keys) end
    from (select unnest(subsystems), unnest(keys)) given (subsystem, key), gaia.has_callers(given.subsystem, given.key);
end $$;

-- A job has ended, an attempt has ended without success, or a job that had ended runs again.
create or replace function gaia.state_changed(old gaia.job, new gaia.job) returns void
language plpgsql as $$
begin
    perform gaia.refile_job(new), gaia.remember_place(new), gaia.wake_relatives(old, new), gaia.follow_change(old, new);
end $$;

-- Whether a job that has called this one can still use its result.
create or replace function gaia.is_result_wanted(job gaia.job) returns boolean
language sql stable as $$ select gaia.is_wanted(job, false) $$;

-- A locked job is about to be cancelled with its run. True means that another job needs it, so that you must leave it alone.
create or replace function gaia.spare_job(locked gaia.job) returns boolean
language sql as $$ select gaia.hand_over(locked) $$;

-- The same for all jobs of a run, in the transaction that cancels it. It locks the jobs itself.
create or replace function gaia.spare_jobs_of_run(the_run text) returns void
language sql as $$ select gaia.spare_shared_children(the_run) $$;

-- `dependent` has stopped waiting for this job, which may have gone on only for its sake. False means that it is locked: ask again later.
create or replace function gaia.release_job(the_subsystem text, the_key text, dependent text) returns boolean
language sql as $$ select gaia.release_child(the_subsystem, the_key, dependent) $$;
