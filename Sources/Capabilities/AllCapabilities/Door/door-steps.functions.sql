-- The door's questions about jobs that wait: see door.functions.sql.

-- CAN IT GO ON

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

-- RESTART IT

-- Whether a child that has ended can run again although no operator names it. It may leave a cancelled run that it has only inherited.
create or replace function gaia.can_restart_unasked(child gaia.job) returns boolean
language sql stable as $$ select (gaia.own_objection(child, false, '{}', gaia.run_to_leave(child, null))).reason is null $$;

-- Lets jobs run again as a retry does, and returns how many. It locks the jobs itself.
create or replace function gaia.restart_with_dependents(
    subsystems text[], keys text[], is_named boolean, note text, payloads text[] default null) returns integer
language sql as $$ select gaia.run_again(subsystems, keys, is_named, '{}', note, payloads) $$;
