-- The door: the only way in which a folder learns something from the folders above it.
--
-- The engine asks a few questions about a job: can it start, can it end, restart it, erase it, describe it. Each function here passes its
-- question to the capabilities that have an answer, and decides nothing itself. Their answers are in their files *-answers.functions.sql.
--
-- Ask only about a job that is not plain. Unless you only describe it, lock the job first, in an earlier statement: after a wait for a
-- lock, PostgreSQL reads the locked row again, but no other. The functions that return a table return exactly one row, and are inlined.

-- STORE IT

-- Stores the options of new jobs that the engine does not know.
create or replace function gaia.attach_options(jobs gaia.new_job[]) returns void
language plpgsql as $$
begin
    perform gaia.store_orders(jobs), gaia.store_families(jobs);
end $$;

-- DESCRIBE IT

-- Returns the options that gaia.attach_options has stored. A member is null if the job does not have that option.
create or replace function gaia.attached_options(job gaia.job) returns table (options jsonb)
language sql stable as $$
    select ordering.options || family.options from gaia.order_options(job) ordering, gaia.family_options(job) family
$$;

-- Whether an attempt has recorded a part of the job's work. Such a job must be able to finish or undo it.
create or replace function gaia.has_recorded_work(job gaia.job) returns boolean
language sql stable as $$ select not job.is_plain and (select has_steps from gaia.step_summary(job.subsystem, job.key)) $$;

-- Whether a job has got its subject from its parent.
create or replace function gaia.has_inherited_subject(job gaia.job) returns boolean
language sql stable as $$ select not job.is_plain and gaia.has_parents_subject(job) $$;

-- CAN IT START

-- Whether this epoch may take a job that is due. If `the_worker` is null, any worker counts.
create or replace function gaia.can_start(job gaia.job, the_worker bigint, the_epoch integer) returns table (is_allowed boolean)
language sql stable as $$ select * from gaia.backlog_allows(job.subsystem, job.key, the_worker, the_epoch) $$;

-- What a claim must know.
-- - refusal: the error that makes the job indeterminate instead. cancel_reason: why it is cancelled, although no request names it.
-- - lowest_token: its claim needs at least this token. is_ending: its end is decided, so it gets no new deadline.
create or replace function gaia.terms_of_start(job gaia.job)
returns table (refusal jsonb, cancel_reason text, lowest_token bigint, is_ending boolean, has_steps boolean, undo_reason text, run text)
language sql stable as $$
    select case when steps.has_steps or steps.has_started_step then gaia.step_refusal(job.subsystem, job.key) end,
        gaia.run_cancel_reason(family.run, family.is_cleanup), grouped.lowest_token, steps.ends_as is not null, steps.may_have_steps,
        steps.undo_reason, family.run
    from gaia.step_summary(job.subsystem, job.key) steps, gaia.job_family_of(job.subsystem, job.key) family,
        gaia.lowest_group_token(job.subsystem, job.key) grouped
$$;

-- Whether a job waits in the ledger until a worker picks it, so that no worker has a delivery of it.
create or replace function gaia.waits_for_pick(the_subsystem text, the_key text) returns boolean
language sql stable as $$ select exists (select from gaia.backlog_by_key(the_subsystem, the_key) where taken_at is null) $$;

-- CAN IT END

-- Returns an error if the job's attempt has begun something that must not be repeated, and has not finished it.
create or replace function gaia.interruption_of(job gaia.job) returns jsonb
language sql stable as $$ select case when not job.is_plain then gaia.interrupted_step(job.subsystem, job.key) end $$;

-- The state in which a job will end if that is decided, or else null. is_undoing: it first undoes what it has done.
create or replace function gaia.ending_of(job gaia.job) returns table (ends_as text, is_undoing boolean)
language sql stable as $$ select ends_as, undo_reason is not null from gaia.step_summary(job.subsystem, job.key) $$;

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
language plpgsql as $$
begin
    perform gaia.wake_dependents_of(subsystems, keys), gaia.wake_callers_of(subsystems, keys), gaia.refile_succeeded(subsystems, keys);
end $$;

-- A job has ended, an attempt has ended without success, or a job that had ended runs again.
create or replace function gaia.state_changed(old gaia.job, new gaia.job) returns void
language plpgsql as $$
begin
    perform gaia.refile_job(new), gaia.remember_place(new), gaia.wake_relatives(old, new), gaia.follow_change(old, new);
end $$;

-- RESTART IT

-- These jobs have ended, and are about to run again.
create or replace function gaia.prepare_restart(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    perform gaia.leave_cycles(subsystems, keys), gaia.resume_endings(subsystems, keys);
end $$;

-- ERASE IT

-- A person was erased from this job. Removes what else can name them. The call can be repeated.
create or replace function gaia.erase_attached(job gaia.job) returns void
language sql as $$ select gaia.erase_steps(job) $$;

-- The only person that this job was for is about to be erased from it. Removes its relations, whose names can contain their id.
create or replace function gaia.erase_relations(job gaia.job) returns void
language plpgsql as $$
begin
    perform gaia.erase_order(job), gaia.erase_family(job), gaia.erase_ending(job);
end $$;

-- These jobs were deleted.
create or replace function gaia.detach_jobs(the_subsystem text, keys text[]) returns void
language plpgsql as $$
begin
    perform gaia.delete_orders(the_subsystem, keys), gaia.delete_families(the_subsystem, keys), gaia.delete_steps(the_subsystem, keys),
        gaia.delete_filings(the_subsystem, keys);
end $$;
