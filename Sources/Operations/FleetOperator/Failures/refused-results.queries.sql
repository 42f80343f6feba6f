-- How operators see, retry and drop the results that the broker has refused.

-- name: unpublishedGroups :many
-- returns: UnpublishedGroup
-- null: reply_to
-- Counts the rows by reply queue and type. We read only some, so that the time does not grow with their number.
select nullif(sample.reply_to, '') as reply_to, job.type, count(*) filter (where not sample.is_given_up) as repeating,
    count(*) filter (where sample.is_given_up) as given_up, gaia.time_text(min(refused_at)) as since
from (select * from gaia.unpublished order by due_at desc limit @count_max) sample, gaia.job_by_key(sample.subsystem, sample.key) job
group by 1, 2
order by count(*) desc, 1, 2
limit 100;

-- name: unpublishedRetry :one
-- null: @destination
-- Lets the leader begin again with these rows.
-- @destination: a reply queue, '' for gaia.results, or null for all.
with changed as (
    update gaia.unpublished set tries = 0, due_at = now(), is_given_up = false where reply_to = coalesce(@destination::text, reply_to)
    returning 1
)
select count(*) from changed;

-- name: unpublishedDrop :one
-- null: @destination
-- @destination: as for `SQL.unpublishedRetry`.
with dropped as (
    delete from gaia.unpublished where reply_to = coalesce(@destination::text, reply_to) returning 1
)
select count(*) from dropped;
