-- Reads the steps, calls and signals of jobs, for people.

-- name: stepSummary :many
-- null: signal, child, until, finished_at, value, bytes, child_type, child_subject, undo, attempts_max, within
-- Lists up to @at_most steps of a job. We prefer steps that started and have no result, then those that the job waits for or tries again,
-- then the latest. A result that is longer than @value_bytes_max is cut to 200 characters.
select number, name, kind, state, is_awaited, signal, child_subsystem || '/' || child_key as child, started_at, until, finished_at,
    case when octet_length(output) <= @value_bytes_max::int4 then output else left(output, 200) end as value,
    octet_length(output) as bytes, total, source.type as child_type, source.subject as child_subject,
    undo, gaia.is_undone(stored) as is_undone, is_skipped, is_in_doubt, failures, attempts_max, within
from (
    select *, count(*) over () as total
    from (
        select *, stored,
            (state = 'waiting' and awaited_by = (select token from gaia.job where subsystem = @subsystem and key = @key)) is true
            as is_awaited
        from gaia.step stored where key = @key and subsystem = @subsystem
    ) step
    order by state = 'started' desc, is_awaited desc, state = 'retrying' desc, number desc
    limit @at_most::int8
) step, gaia.source_of(child_subsystem, child_key, finished_at) source
order by number;

-- name: stepPage :many
-- returns: SQL.StepSummaryRow
-- null: @name, signal, child, until, finished_at, value, bytes, child_type, child_subject, undo, attempts_max, within
-- Returns one page of a job's steps, with their whole results. `total` counts the steps of this page and all later pages.
-- @name: null for all steps. @after: a step number.
select number, name, kind, state, false as is_awaited, signal, child_subsystem || '/' || child_key as child, started_at, until,
    finished_at, output as value, octet_length(output) as bytes, total, source.type as child_type, source.subject as child_subject,
    undo, gaia.is_undone(stored) as is_undone, is_skipped, is_in_doubt, failures, attempts_max, within
from (
    select *, stored, count(*) over () as total,
        sum(octet_length(output)) over (order by number rows between unbounded preceding and 1 preceding) as bytes_before
    from gaia.step stored where key = @key and subsystem = @subsystem and name = coalesce(@name::text, name) and number > @after::int8
) step, gaia.source_of(child_subsystem, child_key, finished_at) source
where coalesce(bytes_before, 0) < @bytes_max::int4
order by number
limit @at_most::int8;

-- name: replayPage :many
-- null: child_type, child_subject
-- Like stepPage, but returns each step as a worker gets it.
select step.number, step.name, gaia.step_document(stored, summary)::text as document, total, source.type as child_type,
    source.subject as child_subject
from (
    select * from (
        select number, name, stored, count(*) over () as total,
            sum(octet_length(output)) over (order by number rows between unbounded preceding and 1 preceding) as bytes_before
        from gaia.step stored where key = @key and subsystem = @subsystem and number > @after::int8
    ) sized
    where coalesce(bytes_before, 0) < @bytes_max::int4
    order by number
    limit @at_most::int8
) step, gaia.job_steps_of(@subsystem, @key) summary,
    gaia.source_of((stored).child_subsystem, (stored).child_key, (stored).finished_at) source
order by step.number;

-- name: jobsWithUndos :count
-- Finds those of the given jobs that have something to undo if they wind down.
select job.key from unnest(@subsystems::text[], @keys::text[]) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
where gaia.needs_undo(job);

-- name: calledJobs :many
-- null: type
-- Lists the child jobs that a job has called most recently, in call order.
select child_subsystem || '/' || child_key as child, type,
    case when gaia.is_undone(stored) then 'undone' else coalesce(gaia.wait_of(subsystem, key, waits_for), state, 'absent') end as state,
    total
from (
    select number, child_subsystem, child_key, stored, count(*) over () as total
    from gaia.step stored where key = @key and subsystem = @subsystem and kind = 'call'
    order by number desc
    limit @at_most::int8
) step
left join gaia.job_by_key(child_subsystem, child_key) on true
order by number;

-- name: unreadSignals :many
-- null: value, bytes
-- A payload that is longer than @value_bytes_max is cut to 200 characters.
select name, signal_key, sent_at,
    case when octet_length(payload) <= @value_bytes_max::int4 then payload else left(payload, 200) end as value,
    octet_length(payload) as bytes, count(*) over () as total
from gaia.signal where key = @key and subsystem = @subsystem and read_by is null
order by number
limit @at_most::int8;

-- name: slowEndings :optional
-- returns: SlowEndings
-- The jobs that have been winding down or waiting for their children for more than 15 minutes: the oldest, and how many there are.
-- An indeterminate job has its own alarm.
select subsystem, key, extract(epoch from now() - ending_since)::float8 as seconds, is_undoing, count(*) over () as jobs
from (
    select subsystem, key, ending_since, gaia.is_undoing(ending) as is_undoing from gaia.job_steps summary
    where ending_since < now() - interval '15 minutes' and (select finished_at is null from gaia.job_by_key(summary.subsystem, summary.key))
    order by ending_since limit @count_max
) sample
order by ending_since, subsystem, key limit 1;
