-- Can it start: how a job reaches a worker, what its claim must know, and when it goes on after a wait.
-- Door.swift has the rules of the door.

-- Whether this epoch may take a job that is due. If `the_worker` is null, any worker counts.
create or replace function gaia.can_start(the_subsystem text, the_key text, the_worker bigint, the_epoch integer)
returns table (is_allowed boolean)
language sql stable as $$ select * from gaia.backlog_allows(the_subsystem, the_key, the_worker, the_epoch) $$;

-- Whether new jobs with these options can start as they arrive. Each element is JSON, or null.
create or replace function gaia.can_start_new(options text[]) returns boolean
language sql stable as $$ select not gaia.names_cancelled_run(options) $$;

-- What a claim must know.
-- - refusal: the error that makes the job indeterminate instead. cancel_reason: why it is cancelled, although no request names it.
-- - lowest_token: its claim needs at least this token. is_ending: its end is decided, so it gets no new deadline.
create or replace function gaia.terms_of_start(the_subsystem text, the_key text)
returns table (refusal jsonb, cancel_reason text, lowest_token bigint, is_ending boolean, has_steps boolean, undo_reason text, run text)
language sql stable as $$
    select case when steps.has_steps or steps.has_started_step then gaia.step_refusal(the_subsystem, the_key) end,
        (select reason from gaia.cancellation_of_run(family.run, family.is_cleanup)), grouped.lowest_token, steps.ends_as is not null,
        steps.may_have_steps, steps.undo_reason, family.run
    from gaia.step_summary(the_subsystem, the_key) steps, gaia.job_family_of(the_subsystem, the_key) family,
        gaia.lowest_group_token(the_subsystem, the_key) grouped
$$;

-- Whether a job waits in the ledger until a worker picks it, so that no worker has a delivery of it.
create or replace function gaia.waits_for_pick(the_subsystem text, the_key text) returns boolean
language sql stable as $$ select exists (select from gaia.backlog_by_key(the_subsystem, the_key) where taken_at is null) $$;

-- Whether workers pick all jobs of a subsystem from the ledger, so that none needs a message.
create or replace function gaia.picks_all_jobs(the_subsystem text) returns boolean
language sql stable as $$ select gaia.uses_backlog(the_subsystem) $$;

-- Lists the subsystems whose messages workers must move into the ledger.
create or replace function gaia.queues_to_store() returns table (subsystem text)
language sql stable as $$ select subsystem from gaia.unread_queue $$;

-- - is_listed: the job is listed for a pick, or a worker has picked it. needs_pick: it must not be published as a message.
-- - needs_no_message: it will reach a worker without help from the leader.
create or replace function gaia.route_of(the_subsystem text, the_key text)
returns table (is_listed boolean, needs_pick boolean, needs_no_message boolean)
language sql stable as $$ select * from gaia.backlog_route(the_subsystem, the_key) $$;

-- Lists the jobs that a worker has picked and has not settled.
create or replace function gaia.picks_of(the_worker bigint) returns table (subsystem text, key text, taken_at timestamptz)
language sql stable as $$ select subsystem, key, taken_at from gaia.backlog where worker = the_worker $$;

-- These jobs are due, and need a pick. It locks them itself, and returns how many can start.
create or replace function gaia.stage_for_pick(the_subsystem text, keys text[], due_ats timestamptz[], recheck_after interval)
returns integer
language sql as $$ select gaia.stage_in_backlog(the_subsystem, keys, due_ats, recheck_after) $$;

-- The attempts of these jobs have ended in this transaction, because the named limits were used up. Ask this about a plain job too.
create or replace function gaia.hold_for_limits(the_subsystem text, keys text[], names text[], amounts float8[], pauses interval[])
returns void
language sql as $$ select gaia.await_limits(the_subsystem, keys, names, amounts, pauses) $$;

-- These jobs have ended before any worker has picked them. You need not lock them.
create or replace function gaia.settle_unpicked(the_subsystem text, keys text[]) returns void
language sql as $$ select gaia.settle(the_subsystem, keys, null, true) $$;

-- Discards jobs that can never start, because they wait for later jobs of their own group.
create or replace function gaia.break_cycles(the_subsystem text) returns void
language sql as $$ select gaia.break_group_cycles(the_subsystem) $$;

-- An attempt has ended to wait for something other than a time, so nothing makes its job due yet. It locks the job itself.
-- Ask this about a plain job too.
create or replace function gaia.begin_wait(the_subsystem text, the_key text, the_token bigint) returns void
language sql as $$ select gaia.suspend(the_subsystem, the_key, the_token) $$;

-- Something has happened that this job may wait for. True means that the locks of other jobs hold it up, and that we must ask again.
create or replace function gaia.follow_wake(locked gaia.job) returns boolean
language sql as $$ select case when gaia.cancel_with_run(locked) then false else gaia.continue_steps(locked) end $$;

-- These upstream jobs of a job have changed. That job need not exist. `rows_max` bounds the search.
create or replace function gaia.follow_upstream(the_subsystem text, the_key text, subsystems text[], keys text[], rows_max integer)
returns boolean
language sql as $$ select gaia.settle_dependencies(the_subsystem, the_key, subsystems, keys, rows_max) $$;
