-- How operators pause types and subsystems. Workers store the messages of a paused type in the backlog, where gaia.pick skips them.

-- name: pause :one
-- Returns false if the scope was already paused.
with paused as (insert into gaia.pause (scope, reason) values (@scope, @reason) on conflict (scope) do nothing returning scope)
select exists (select from paused), pg_notify('gaia_control', '');

-- name: resume :one
-- Ends a pause and notifies the workers. They then reload the pauses and the backlogs' state, and pick the waiting jobs at once.
-- Returns false if the scope was not paused.
with resumed as (delete from gaia.pause where scope = @scope returning scope)
select exists (select from resumed), pg_notify('gaia_control', '');

-- name: pauseList :many
-- returns: PauseRecord
select scope, reason, since from gaia.pause order by scope;

-- name: pauseSearched :many
-- Returns the given subsystems that are paused, but whose queue workers must still read because a cancelled job may be in it.
-- We assume so if a job of the subsystem was cancelled during the pause, or is cancelled but not in the ledger yet. We also assume so if
-- any run was cancelled during the pause, because its jobs can be in any queue.
-- Cancellations that are older than @search_time_ms do not count.
select distinct given.name
from unnest(@subsystems::text[]) as given (name) join gaia.pause on pause.scope in ('*', given.name)
where exists (
    select from gaia.cancellation
    where subsystem = given.name and requested_at > now() - gaia.from_ms(@search_time_ms)
      and (requested_at >= pause.since or not exists (select from gaia.job_by_key(cancellation.subsystem, cancellation.key))))
  or gaia.has_keyless_cancellation(greatest(pause.since, now() - gaia.from_ms(@search_time_ms)));
