-- Jobs that were discarded, and messages that were rejected.

-- name: deadLetterFound :count
-- null: @types[], @runs[], @subjects[], @reasons[]
-- Records messages that the leader has found in gaia.dead. It can find them again and again, so a letter that we know stays as it is.
-- Nobody has checked these messages for erased people, and the name of a run can contain a person's id too.
with erased as materialized (select gaia.erased_among(array_remove(@subjects::text[], null)) as people)
insert into gaia.dead_letter (subsystem, key, type, run, subject, reason)
select distinct on (subsystem, key)
    subsystem, key, type, case when not is_erased then run end, case when not is_erased then subject end, reason
from erased, unnest(@subsystems::text[], @keys::text[], @types::text[], @runs::text[], @subjects, @reasons::text[])
    as given (subsystem, key, type, run, subject, reason), lateral (select (subject = any (people)) is true) screened (is_erased)
where not exists (select from gaia.job_by_key(given.subsystem, given.key))
order by subsystem, key
on conflict (subsystem, key) do update
set at = now(), dropped_at = null, type = excluded.type, run = excluded.run, subject = excluded.subject, reason = excluded.reason
where dead_letter.dropped_at is not null;

-- name: deadLetterCount :one
select count(*) from gaia.dead_letter where dropped_at is null;

-- name: largestCauses :many
-- Lists the failure causes with the most jobs for each given type ('' for all types), or the largest subgroups of each given cause.
-- @parents: the types or causes. @skipped and @at_most count the names of each.
with pending as materialized (
    select parent, name, sum(jobs) as jobs
    from gaia.cause_pending where minute = 'infinity' and parent = any (@parents::text[]) group by 1, 2
)
select largest.name
from unnest(@parents::text[]) given (parent), lateral (
    select name from (
        -- Pending changes can push a name out of the top, and another takes its place. So read one extra row for each name with changes.
        (select name, jobs from gaia.cause_count where parent = given.parent and minute = 'infinity' order by jobs desc, name
            limit @skipped::int8 + @at_most::int8 + (select count(*) from pending where parent = given.parent))
        union
        select name, (select jobs from gaia.cause_count where parent = given.parent and name = pending.name and minute = 'infinity')
        from pending where parent = given.parent
        union all
        select name, jobs from pending where parent = given.parent
    ) counts
    group by name having sum(jobs) > 0
    order by sum(jobs) desc, name offset @skipped limit @at_most
) largest;

-- name: recentCauses :many
-- Lists the failure causes of the last hour: first the largest cause of each type, then the others by size. `type_jobs` counts all failures
-- of the cause's type in that hour. `is_all` is false if we reached @rows_max, so that the counts may be incomplete.
-- @rows_max: how many rows to read from each of the two tables.
with counted as materialized (
    select parent, name, jobs from gaia.cause_count
    where length(name) = 12 and minute < 'infinity' and minute > now() - interval '1 hour' order by minute desc limit @rows_max
), pending as materialized (select * from gaia.cause_change limit @rows_max)
select name, (sum(sum(jobs)) over (partition by parent))::int8 as type_jobs,
    greatest((select count(*) from counted), (select count(*) from pending)) < @rows_max as is_all
from (table counted union all select type, left(fingerprint, 12), jobs from pending where minute > now() - interval '1 hour') counts
group by parent, name having sum(jobs) > 0
order by row_number() over (partition by parent order by sum(jobs) desc, name) > 1, sum(jobs) desc, name
limit @at_most;

-- name: discardedGroups :many
-- Describes failure causes or their subgroups, the largest first. `counts[i]` jobs were discarded `ages[i]` hours ago, within the last day.
with pending as materialized (select * from gaia.cause_pending where name = any (@names::text[]))
select given.name, latest.type, latest.kind, latest.code, latest.host, latest.message, latest.at as last_at, totals.*,
    (select at from gaia.discarded_with(given.name) order by at limit 1) as first_at
from unnest(@names::text[]) given (name),
    lateral (
        select *, case when given.name = cause then type else cause end as parent
        from gaia.discarded_with(given.name) order by at desc limit 1
    ) latest,
    lateral (
        select coalesce(sum(jobs) filter (where age is null), 0)::int8 as jobs,
            coalesce(array_agg(age) filter (where age is not null), '{}') as ages,
            coalesce(array_agg(jobs) filter (where age is not null), '{}') as counts
        from (
            select case when isfinite(minute) then greatest(0, floor(date_part('epoch', now() - minute) / 3600))::int8 end as age,
                sum(jobs)::int8 as jobs
            from (
                select minute, jobs from gaia.cause_count where parent = latest.parent and name = given.name
                union all
                select minute, jobs from pending where parent = latest.parent and name = given.name
            ) by_minute
            where minute > now() - interval '24 hours'
            group by 1
        ) by_hour
    ) totals
order by totals.jobs desc, given.name;

-- name: discardedJobs :many
-- returns: DiscardedJob
-- null: @group_name, @subsystem, @key
-- Returns the discarded jobs of one cause or subgroup, or the discarded job with a given key. The oldest come first.
-- @group_name: a cause or a subgroup. No further job is returned once the payloads have reached @bytes_max.
select subsystem, key, type, fingerprint, kind, code, message, attempt, worker, at, payload
from (
    select discarded.*, payload, sum(octet_length(payload)) over (order by at, subsystem, key) - octet_length(payload) as bytes_before
    from (
        (select * from gaia.discarded_with(@group_name) order by at limit @at_most)
        union all
        select subsystem, key, type, fingerprint, cause, kind, code, host, message, attempt, worker, at, created_at
        from gaia.discarded_job where @key::text is not null and subsystem = coalesce(@subsystem::text, subsystem) and key = @key
    ) discarded, lateral (
        select case when @with_payloads then payload else '' end as payload from gaia.job_by_key(discarded.subsystem, discarded.key)) job
) sized
where bytes_before < @bytes_max::int8
order by at, subsystem, key
limit @at_most;

-- name: dropDiscarded :count
-- Removes jobs from the list of discarded jobs. The jobs themselves stay until they age out.
select key from gaia.drop_jobs(@subsystems, @keys);

-- name: fingerprints :many
select gaia.cause_name(type, code, '') || gaia.subgroup_suffix(message)
from unnest(@types::text[], @codes::text[], @messages::text[]) with ordinality as given (type, code, message, position)
order by position;

-- name: jobStates :many
-- The states of jobs.
select job.subsystem, job.key, job.state
from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job;

-- name: assignSubgroups :one
select gaia.assign_subgroups();

-- name: foldCauses :one
select gaia.fold_causes(@changes_max);
