-- What the running jobs of pull workers can ask for. The functions are in Schema/pull-holds.sql and Schema/pull-steps.sql.

-- name: contextOfClaim
-- A row if this worker owns the job with this token. $1 worker, $2 epoch, $3 subsystem, $4 key, $5 token
select type, attempt, subject, traceparent, group_name, run from gaia.job
where subsystem = $3 and key = $4 and (state, token, worker, epoch) = ('running', $5::int8, $1::int8, $2::int4);

-- name: unreadableTypes
-- $1 what the worker can read, $2 subsystems, $3 keys; $4 subsystem, $5 key and $6 name of the step that has the copy, or null
select gaia.unreadable_type($1, subsystem, key, (select finished_at from gaia.step where subsystem = $4 and key = $5 and name = $6))
from unnest($2::text[], $3::text[]) with ordinality as given (subsystem, key, number)
order by number;

-- name: limitOfName
-- The limit that applies to a name. $1 name
select name, rate, burst from gaia.limit_of($1);

-- name: holdTake
-- $1 worker, $2 epoch, $3 subsystem, $4 key, $5 token, $6 whether it is a permit, $7 name, $8 use, $9 the rest of the wait in ms
select answer, lock_token, pause_ms from gaia.take_hold($1, $2, $3, $4, $5, $6, $7, $8, $9);

-- name: holdReturn
-- $1 worker, $2 epoch, $3 subsystem, $4 key, $5 token, $6 whether it is a permit, $7 name, $8 use
select gaia.release_holds(array(
    select hold from gaia.pull_hold hold
    where worker = $1 and epoch = $2 and subsystem = $3 and key = $4 and token = $5 and is_permit = $6 and name = $7
      and use_number <= $8))::text;

-- name: holdsOfWorkersEnd
-- Releases the locks and permits of claims that have ended. $1 workers
select gaia.release_holds(array_agg(hold))::text from gaia.pull_hold hold
where worker = any ($1::int8[]) and not gaia.hold_lives(hold)
having count(*) > 0;

-- name: holdsEnd
-- Releases the locks and permits of all claims that have ended.
select gaia.release_holds(array(select hold from gaia.pull_hold hold where not gaia.hold_lives(hold) limit 1000))::text;

-- name: pullSteps
-- `SQL.writeSteps` for pull workers. $1 to $8 as there; $9 principals, $10 scopes, one per line; $11 workers, $12 epochs
select answer, result
from unnest(
        $1::text[], $2::text[], $3::int8[], $4::text[], $5::text[], $6::text[], $7::int8[], $9::text[], $10::text[], $11::text[],
        $12::text[])
    with ordinality as given (subsystem, key, token, verb, name, value, time_ms, principal, scopes, worker, epoch, number),
    gaia.write_pulled_step(
        principal, string_to_array(scopes, chr(10)), worker::int8, epoch::int4, subsystem, key, token, verb, name, value, time_ms, $8::bool)
order by number;
