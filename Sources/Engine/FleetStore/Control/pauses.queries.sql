-- How operators pause types and subsystems. Workers store the messages of a paused type in the backlog, where gaia.pick skips them.

-- name: pause
-- $1 scope, $2 reason
with paused as (insert into gaia.pause (scope, reason) values ($1, $2) on conflict (scope) do nothing returning scope)
select (select count(*) from paused) as paused, pg_notify('gaia_control', '')::text as notified;

-- name: resume
-- Ends a pause and notifies the workers. They then reload the pauses and the backlogs' state, and pick the waiting jobs at once.
-- $1 scope
with resumed as (delete from gaia.pause where scope = $1 returning scope)
select (select count(*) from resumed) as resumed, pg_notify('gaia_control', '')::text as notified;

-- name: pauseList
select scope, reason, since from gaia.pause order by scope;

-- name: pauseSearched
-- Returns the given subsystems that are paused, but whose queue workers must still read because a cancelled job may be in it.
-- We assume so if a job of the subsystem was cancelled during the pause, or is cancelled but not in the ledger yet. We also assume so if
-- any run was cancelled during the pause, because its jobs can be in any queue.
-- $1 subsystems, $2 ignore cancellations older than this many ms
select distinct given.name
from unnest($1::text[]) as given (name) join gaia.pause on pause.scope in ('*', given.name)
where exists (
    select from gaia.cancellation
    where subsystem = given.name and requested_at > now() - gaia.from_ms($2::int8)
      and (requested_at >= pause.since or not exists (select from gaia.job_by_key(cancellation.subsystem, cancellation.key))))
  or exists (select from gaia.run_cancellation where requested_at >= greatest(pause.since, now() - gaia.from_ms($2::int8)));
