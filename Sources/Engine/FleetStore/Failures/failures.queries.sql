-- Jobs that were discarded, and messages that were rejected.

-- name: lockJob :count
-- Locks a job before `SQL.refuse` runs in the same transaction. If that statement had to wait for the lock, its snapshot would miss a
-- worker or a backlog row that was added during the wait.
select from gaia.job where subsystem = @subsystem and key = @key for no key update;

-- name: refuse :optional
-- null: @payloads, @reply_to, @correlation_id, output, error
-- Handles a message that no worker can run, because its payload is invalid or its type has no handler. If the message belongs to a stored
-- job, we discard that job; otherwise it would stay queued forever. We leave the job as it is if another claim owns it, if it is not due,
-- or if it is a different job with the same key.
-- @payloads: the payload in two forms, as received and as it would be stored. Null if it was too large to read.
with seen as materialized (
    select job.*, case
            when job.state in ('scheduled', 'retrying') and job.not_before > now() then 'waiting'
            when job.state = 'running' and not gaia.is_takeable(job) then 'running'
            else 'ours'
        end as verdict
    from gaia.job
    where job.subsystem = @subsystem and job.key = @key and job.type = @type
      and case when job.details_removed
        then exists (select from unnest(@payloads::text[]) given where gaia.repeats_removed(job.type, job.erased, job.payload_hash, given))
        else job.payload = any (@payloads::text[]) or @payloads::text[] is null and octet_length(job.payload) = @payload_bytes::int8
        or case when job.erased and job.state in ('succeeded', 'cancelled')
            then gaia.repeats_erased(job.type, job.payload, @payloads[1]) end end
    for no key update
), scheduled as (
    -- If the database's clock was set back, a message can arrive before its job is due, so we must publish the job again later. The leader
    -- may be about to delete the scheduled row, but keeps a row whose due time has changed. So we shift that time slightly.
    update gaia.scheduled_job set due_at = scheduled_job.due_at + interval '1 microsecond'
    from seen
    where seen.verdict = 'waiting' and scheduled_job.subsystem = seen.subsystem and scheduled_job.key = seen.key
), sealed as (
    update gaia.job set payload_hash = gaia.text_hash(job.payload)
    from seen
    where job.subsystem = seen.subsystem and job.key = seen.key and seen.verdict = 'ours' and seen.finished_at is null
    returning job.attempt
), ended as materialized (
    select 'discarded' as state, now() as finished_at, jsonb_build_array(error) as errors,
        -- The worker that takes a backlog row removes it. If none has taken this job's row, the leader must publish the result and do so.
        gaia.end_job(
            @subsystem, @key, 'discarded', error,
            publishes => exists (select from gaia.backlog_by_key(@subsystem, @key) where taken_at is null))::text
    from sealed, lateral (select @error::jsonb || jsonb_build_object('attempt', attempt, 'at', gaia.time_text(now()))) refusal (error)
), noted as (
    -- The message may repeat the job with a different reply address. Save the job's own address in gaia.waiter, so it gets the result too.
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select @subsystem, @key, reply_to, coalesce(correlation_id, key)
    from seen
    where verdict = 'ours' and reply_to is not null
      and (reply_to, coalesce(correlation_id, key)) is distinct from (@reply_to::text, coalesce(@correlation_id::text, @key::text))
    on conflict do nothing
)
select coalesce(ended.state, seen.state) as state, seen.attempt, coalesce(ended.finished_at, seen.finished_at) as finished_at, seen.output,
    gaia.result_error(coalesce(ended.errors, seen.errors))::text as error, ended.state is not null as is_new
from seen left join ended on true
where seen.verdict = 'ours';

-- name: deadLetterNote :count
-- Records that the messages of these jobs were dead-lettered, or that an operator has deleted them. We skip jobs that are stored in
-- gaia.job. If the broker dead-lettered a message by itself, nobody has recorded that, so deleting the message adds its row.
insert into gaia.dead_letter (subsystem, key, dropped_at)
select distinct subsystem, key, case when @is_dropped::bool then now() end
from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key)
where not exists (select from gaia.job_by_key(given.subsystem, given.key))
order by subsystem, key
on conflict (subsystem, key) do update
set at = case when @is_dropped then dead_letter.at else now() end, dropped_at = excluded.dropped_at;

-- name: deadLetterForget :count
-- Forgets dead letters that an operator has published again. We keep rows newer than @before: their new message was rejected too.
-- @before: a time before the messages were published.
with forgotten as (
    delete from gaia.dead_letter where (subsystem, key) in (select * from unnest(@subsystems::text[], @keys::text[])) and at < @before
)
select gaia.forget_decoding(@subsystems, @keys)::text;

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

-- name: undecidedJobs :many
-- returns: UndecidedJob
-- null: type, token, since, message, blocked_run
-- Lists jobs that wait for an operator's decision, the oldest first: indeterminate jobs, and failures that block a group or other jobs.
with blocked as materialized (
    select distinct on (subsystem, key) *
    from (select * from gaia.dependency where state = 'blocked' order by subsystem, key limit @dependencies_max) sample
), listed as (
    (select subsystem, key from gaia.indeterminate_job order by subsystem, key limit @each_kind_max)
    union
    select entry.subsystem, entry.key from gaia.backlog_clock clock, gaia.blocked_jobs(clock.subsystem, @each_kind_max) entry
    union
    -- One failure can block a long chain of jobs. The decision is about the start of the chain, which is not blocked itself.
    (select upstream_subsystem, upstream_key from blocked except select subsystem, key from blocked
        order by 1, 2 limit @each_kind_max)
)
select listed.subsystem, listed.key, coalesce(job.state, 'dead-lettered') as state, job.type, job.token, job.finished_at as since,
    left((gaia.last_error(job.errors)).message, 500) as message, gaia.blocks_group(job) is true as blocks_group,
    dependent.key is not null as blocks_jobs, case when dependent.run = job.run then job.run end as blocked_run,
    array(select name from gaia.steps_of(job.subsystem, job.key) step where job.steps_started > 0 and step.state = 'started'
        order by number) as started_steps
from listed
left join gaia.job_by_key(listed.subsystem, listed.key) job on true
left join lateral (
    select waiting.key, waiting.run
    from gaia.dependencies_on(listed.subsystem || '/' || listed.key) dependency,
        gaia.job_by_key(dependency.subsystem, dependency.key) waiting
    where dependency.state = 'blocked' limit 1
) dependent on true
where job.state = 'indeterminate' or gaia.blocks_group(job) or dependent.key is not null and coalesce(job.state = 'discarded', true)
order by job.finished_at, listed.subsystem, listed.key;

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
