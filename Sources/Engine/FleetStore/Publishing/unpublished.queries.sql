-- How the leader repeats the results and replies that the broker has refused, and what an operator can do with them.

-- name: unpublishedKeep :count
-- A result that is refused again keeps its row, and so its number of tries.
insert into gaia.unpublished (subsystem, key, reply_to, correlation_id)
select * from unnest(@subsystems::text[], @keys::text[], @reply_tos::text[], @correlation_ids::text[])
    as given (subsystem, key, reply_to, correlation_id)
order by subsystem, key, reply_to, correlation_id
on conflict do nothing;

-- name: unpublishedDue :many
-- null: type, state, attempt, finished_at, output, error, traceparent
-- Returns the rows to publish now, oldest first, each with its job's result. If the job is gone or runs again, `type` is null.
select due.subsystem, due.key, due.reply_to, due.correlation_id,
    job.type, job.state, job.attempt, job.finished_at, job.output, gaia.result_error(job.errors)::text as error, job.traceparent,
    exists (select from gaia.job_by_key(due.subsystem, due.key)) as has_job
from (
    select subsystem, key, reply_to, correlation_id, due_at from gaia.unpublished
    where due_at <= now() and exists (select from gaia.leader where term = @term)
    order by due_at limit @limit
) due
left join gaia.job_by_key(due.subsystem, due.key) job on job.finished_at is not null
order by due.due_at;

-- name: unpublishedSettle :count
-- Stores an `UnpublishedOutcome` for each row. The pauses double from 2 s, so 14 tries take four and a half hours. A row that is
-- locked stays as it is, and is published again in the next round.
with locked as materialized (
    select found.row_id, given.outcome
    from unnest(@subsystems::text[], @keys::text[], @reply_tos::text[], @correlation_ids::text[], @outcomes::text[])
        as given (subsystem, key, reply_to, correlation_id, outcome),
        lateral (
            select ctid as row_id from gaia.unpublished
            where (key, subsystem, reply_to, correlation_id) = (given.key, given.subsystem, given.reply_to, given.correlation_id)
            for update skip locked) found
    where exists (select from gaia.leader where term = @term)
), done as (
    delete from gaia.unpublished where ctid = any (array(select row_id from locked where outcome = 'done'))
)
update gaia.unpublished
set tries = case outcome when 'refused' then tries + 1 when 'slow' then 0 else tries end,
    is_given_up = outcome = 'refused' and tries + 1 >= @tries_max::int4,
    due_at = case
        when outcome in ('slow', 'skipped') then now() + interval '1 second'
        when outcome = 'running' then now() + interval '1 minute'
        when tries + 1 < @tries_max::int4 then now() + interval '2 seconds' * 2 ^ tries end
from locked
where unpublished.ctid = locked.row_id and outcome <> 'done';
