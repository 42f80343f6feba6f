-- Who serves a subsystem. These statements use the engine's table, so they also work while the feature of the remote workers is off.

-- name: remoteSubsystems
select name from gaia.remote_subsystem;

-- name: remoteSubsystemRemove
-- Lets Swift workers serve a subsystem. The leader sends the jobs that wait in the ledger back to the broker.
-- $1 name
delete from gaia.remote_subsystem where name = $1;
