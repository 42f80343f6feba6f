-- What the running jobs of pull workers can ask for. The functions are in Schema/pull-holds.sql and Schema/pull-steps.sql.

-- name: contextOfClaim :optional
-- null: group_name, run
-- A row if this worker owns the job with this token.
select type, attempt, subject, traceparent, (select group_name from gaia.job_order_of(job.subsystem, job.key)) as group_name,
    (select run from gaia.job_family_of(job.subsystem, job.key)) as run
from gaia.job
where subsystem = @subsystem and key = @key and (state, token, worker, epoch) = ('running', @token::int8, @worker::int8, @epoch::int4);

-- name: unreadableTypes :many
-- null: type, @step
-- For each job: its type, if @readable does not allow it. @step is the step that has a copy of the result, if there is one.
select gaia.unreadable_type(@readable, subsystem, key, (select finished_at from gaia.step_end(@step_subsystem, @step_key, @step))) as type
from unnest(@subsystems::text[], @keys::text[]) with ordinality as given (subsystem, key, number)
order by number;

-- name: limitOfName :one
-- null: name, rate, burst
-- The limit that applies to a name.
select name, rate, burst from gaia.limit_of(@name);

-- name: holdTake :one
-- null: lock_token, pause_ms
-- @wait_ms: the rest of the wait.
select answer, lock_token, pause_ms
from gaia.take_hold(
    the_worker => @worker, the_epoch => @epoch, the_subsystem => @subsystem, the_key => @key, the_token => @token,
    wants_permit => @is_permit, the_name => @name, the_use => @use, wait_ms => @wait_ms);

-- name: holdReturn :count
select gaia.release_holds(array(
    select hold from gaia.pull_hold hold
    where worker = @worker and epoch = @epoch and subsystem = @subsystem and key = @key and token = @token and is_permit = @is_permit
      and name = @name and use_number <= @use))::text;

-- name: holdsOfWorkersEnd :count
-- Releases the locks and permits of claims that have ended.
select gaia.release_holds(array_agg(hold))::text from gaia.pull_hold hold
where worker = any (@workers::int8[]) and not gaia.hold_lives(hold)
having count(*) > 0;

-- name: holdsEnd :count
-- Releases the locks and permits of all claims that have ended.
select gaia.release_holds(array(select hold from gaia.pull_hold hold where not gaia.hold_lives(hold) limit 1000))::text;

-- name: pullSteps :many
-- returns: WrittenStep
-- null: result, @values[], @times_ms[], @options[]
-- `SQL.writeSteps` for pull workers. Each element of @scopes has one scope per line.
select answer, result
from unnest(
        @subsystems::text[], @keys::text[], @tokens::int8[], @verbs::text[], @names::text[], @values::text[], @times_ms::int8[],
        @options::text[], @principals::text[], @scopes::text[], @workers::text[], @epochs::text[])
    with ordinality as given (subsystem, key, token, verb, name, value, time_ms, options, principal, scopes, worker, epoch, number),
    gaia.write_pulled_step(
        principal, string_to_array(scopes, chr(10)), worker::int8, epoch::int4, subsystem, key, token, verb, name, value, time_ms,
        @is_shared::bool, options)
order by number;
