-- The door's questions about jobs that workers pick from the ledger: see door.functions.sql.

-- DESCRIBE IT

-- About how many bytes of recorded work a claim of this job must carry.
create or replace function gaia.recorded_bytes(job gaia.job) returns table (bytes bigint)
language sql stable as $$ select bytes from gaia.step_summary(job.subsystem, job.key) $$;

-- HOW IT REACHES A WORKER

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
