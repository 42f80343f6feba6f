-- What attempts do with their steps, and how signals are sent.

-- name: writeSteps :many
-- returns: WrittenStep
-- null: result, @values[], @times_ms[], @options[]
-- If @is_shared is true, we skip locked jobs.
select answer, result
from unnest(
    @subsystems::text[], @keys::text[], @tokens::int8[], @verbs::text[], @names::text[], @values::text[], @times_ms::int8[],
    @options::text[]) with ordinality as given (subsystem, key, token, verb, name, value, time_ms, options, number),
    gaia.write_step(subsystem, key, token, verb, name, value, time_ms, @is_shared::bool, options)
order by number;

-- name: recordedSteps :many
-- null: branch
select step.name, step.kind, step.state, step.output, step.number, step.undo, step.within, step.failures, step.is_skipped,
    gaia.is_guarded(step, summary) as is_guarded,
    case when step.kind in ('all', 'first') then (step.output::json ->> 'branch')::int4 end as branch
from gaia.job_steps summary, gaia.step
where summary.subsystem = @subsystem and summary.key = @key and step.subsystem = @subsystem and step.key = @key;

-- name: sendSignal :one
-- @job is SUBSYSTEM/KEY.
select gaia.send_signal(@job, @name, @payload, @key, @sender, @can_read);

-- name: hasSignal :count
select 1 from gaia.signal where key = @key and subsystem = @subsystem and signal_key = @signal_key;

-- name: awaitedSignals :many
-- Lists the signals that a job waits for. `wait` is an id for the first step that waits for that signal.
select distinct on (signal) signal, number || '-' || gaia.microseconds(started_at) as wait
from gaia.awaited_steps(@subsystem, @key) where kind = 'signal'
order by signal, number
limit @limit;

-- name: takeUncountedEnds :many
-- Deletes a batch of gaia.uncounted_end, and returns how many jobs of each type have ended in each state.
with taken as (
    delete from gaia.uncounted_end
    where id = any (array(
        select id from gaia.uncounted_end where exists (select from gaia.leader where term = @term)
        limit @at_most::int4 for update skip locked))
    returning type, state
)
select type, state, count(*)::int4 as jobs from taken group by type, state order by type, state;
