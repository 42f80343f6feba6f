-- Restart it: a job that has ended runs again.
-- Door.swift has the rules of the door.

-- These jobs have ended, and are about to run again.
create or replace function gaia.prepare_restart(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    perform gaia.leave_cycles(subsystems, keys), gaia.resume_endings(subsystems, keys);
end $$;

-- Whether a child that has ended can run again although no operator names it. It may leave a cancelled run that it has only inherited.
create or replace function gaia.can_restart_unasked(child gaia.job) returns boolean
language sql stable as $$ select (gaia.own_objection(child, false, '{}', gaia.run_to_leave(child, null))).reason is null $$;

-- Lets jobs run again as a retry does, and returns how many. It locks the jobs itself.
create or replace function gaia.restart_with_dependents(
    subsystems text[], keys text[], is_named boolean, note text, payloads text[] default null) returns integer
language sql as $$ select gaia.run_again(subsystems, keys, is_named, '{}', note, payloads) $$;
