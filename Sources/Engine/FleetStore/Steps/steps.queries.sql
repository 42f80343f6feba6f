-- What attempts do with their steps, and how signals are sent.

-- name: writeSteps
-- One array per column: $1 subsystems, $2 keys, $3 tokens, $4 verbs, $5 names, $6 values, $7 times in ms; $8 true to skip locked jobs
select answer, result
from unnest($1::text[], $2::text[], $3::int8[], $4::text[], $5::text[], $6::text[], $7::int8[])
    with ordinality as given (subsystem, key, token, verb, name, value, time_ms, number),
    gaia.write_step(subsystem, key, token, verb, name, value, time_ms, $8::bool)
order by number;

-- name: finishedSteps
-- $1 subsystem, $2 key
select name, kind, state, output from gaia.step where key = $2 and subsystem = $1 and finished_at is not null;

-- name: suspend :count
-- Decides when to wake the jobs whose attempts ended to wait in a step. Run it after `SQL.complete`, in the same transaction.
select gaia.suspend(subsystem, key, token)
from unnest(@subsystems::text[], @keys::text[], @tokens::int8[]) as given (subsystem, key, token);

-- name: sendSignal
-- $1 job as SUBSYSTEM/KEY, $2 name, $3 payload, $4 key
select gaia.send_signal($1, $2, $3, $4);

-- name: hasSignal
-- $1 subsystem, $2 key, $3 the key of the signal
select 1 from gaia.signal where key = $2 and subsystem = $1 and signal_key = $3;

-- name: awaitedSignals
-- Lists the signals that a job waits for. `wait` is an id for the first step that waits for that signal.
-- $1 subsystem, $2 key, $3 at most
select distinct on (signal) signal, number || '-' || gaia.microseconds(started_at) as wait
from gaia.awaited_steps($1, $2) where kind = 'signal'
order by signal, number
limit $3::int4;

-- name: followWakes
-- $1 term, $2 rows at most
with round as materialized (select gaia.follow_wakes($2::int8::int4) as outcome from gaia.leader where term = $1)
select (outcome).followed::int8, (outcome).has_more, (outcome).failure from round;
