-- Retention deletes old jobs in two stages: first their details, such as the payload, and later their rows. See docs/scaling.md.
--
-- The index job_kept sorts the jobs of each type and `kept_as` by `kept_from`, so we can read just the old ones. Retention counts from a
-- job's end, but `kept_from` starts as its creation time, so that a completion need not update the index. A job that ended late, or has not
-- ended, therefore looks older than it is. When we meet such a job, gaia.refile_jobs corrects its `kept_from`.

-- Returns which of the type's retention times applies to a job next. 'details' is the time until its payload and output are removed.
-- 'succeeded' and 'discarded' are the times until its row goes. A cancelled job of a run can be retried, so it keeps its details.
create or replace function gaia.kept_as(job gaia.job) returns text
language sql immutable as $$
    select case
        when job.state = 'discarded' then 'discarded'
        when job.details_removed or job.state = 'cancelled' and job.run is not null then 'succeeded'
        else 'details' end
$$;

-- Says whether retention must keep a finished job. `is_needed`: keep all of it. `is_key_needed`: keep its row, but its details can go.
-- A cancelled job of a run can run again, if that run is retried. PostgreSQL inlines this function: keep it one stable statement.
create or replace function gaia.need_for(the_subsystem text, the_key text) returns table (is_needed boolean, is_key_needed boolean)
language sql stable as $$
    select
        -- The job's result is not published yet, or the job blocks its group.
        exists (select from gaia.scheduled_by_key(job.subsystem, job.key))
        or exists (select from gaia.unpublished where key = job.key and subsystem = job.subsystem offset 0)
        or exists (select from gaia.backlog_by_key(job.subsystem, job.key))
        -- The job has failed, and nobody has given it up yet, so its steps are not undone.
        or job.state = 'discarded' and (job.steps > 0 or job.undos_doubted) and not job.is_dropped and gaia.needs_undo(job)
        -- A dependent job that can still run needs the states and outputs of its upstream jobs.
        or exists (
            select from gaia.dependencies_on(job.subsystem || '/' || job.key) dependency,
                gaia.job_by_key(dependency.subsystem, dependency.key) dependent
            where dependent.state not in ('succeeded', 'cancelled') or dependent.state = 'cancelled' and dependent.run is not null
                -- A dependency that gaia.break_cycle marked 'done' does not count. Otherwise cancelled jobs in a cycle are never deleted.
                and (job.state = 'succeeded' or dependency.progress <> 'done' or gaia.is_not_needed(job.state, job.errors))
                -- A skipped ('not-needed') dependent can run again only if one of its upstream jobs has not succeeded and is retried.
                and (not gaia.is_not_needed(dependent.state, dependent.errors)
                    or exists (select from gaia.dependencies_of(dependent.subsystem, dependent.key) where progress <> 'done')))
        -- A job upstream of this one can still run, and a clean-up job downstream may be waiting for it. If we deleted this job, we would
        -- break the chain between the two, and the clean-up could start too soon.
        or exists (
            select from gaia.pending_dependencies_of(job.subsystem || '/' || job.key)
            where progress = 'busy'
              and (select finished_at is null or state = 'cancelled' from gaia.job_by_key(upstream_subsystem, upstream_key)) is not false
              and exists (select from gaia.dependencies_on(job.subsystem || '/' || job.key)))
        -- The job belongs to a cron run, and its schedule has not yet recorded how the job ended.
        or job.run is not null
            and (select checked_at < job.finished_at and check_at is not null from gaia.cron_result where run = job.run) is true
        -- A job that called this one is still waiting, and has not copied the result yet.
        or job.is_called and exists (select from gaia.calls_of(job.subsystem, job.key) where state = 'waiting' or is_stopping)
        -- This job ran in place of a debounced job, and that job has not copied the result yet.
        or job.debounce is not null
            and exists (select from gaia.backlog where subsystem = job.subsystem and replaced_by = job.key offset 0)
        -- The job was cancelled while an upstream job is under way. That job's next attempt may name it as `next` in gaia.fan_out.
        or job.state = 'cancelled' and exists (
            select from gaia.dependencies_of(job.subsystem, job.key)
            where not is_call
              and (select finished_at is null and claimed_at is not null from gaia.job_by_key(upstream_subsystem, upstream_key)))
        -- The reasons for `is_key_needed` below also apply to a job that has not succeeded, but only a succeeded job can be kept without
        -- its details. So we keep such a job whole if `is_copied`, or if its parent is unfinished or indeterminate. A failed parent does
        -- not count, or parent and child could keep each other forever.
        or job.state <> 'succeeded' and (is_copied or job.parent_key is not null and exists (
            select from gaia.parent_of(job) where finished_at is null or state = 'indeterminate')) is true,
        job.state = 'succeeded' and (
            -- The job's parent can run again, and would then enqueue it a second time.
            job.parent_key is not null and (
                select state <> 'succeeded' and (state <> 'cancelled' or run is not null)
                from gaia.parent_of(job))
            or is_copied)
    from gaia.job_by_key(the_subsystem, the_key) job, lateral (
        -- `is_copied`: a caller's step has a copy of this job's output or error. To erase a person from that copy, we need this job's row.
        select job.is_called and (job.subject is not null or job.people is not null) and exists (
            select from gaia.calls_of(job.subsystem, job.key) step
            where step.output <> 'null' and (
                job.people is not null or job.subject is distinct from (select subject from gaia.job_by_key(step.subsystem, step.key))))
    ) caller (is_copied)
$$;

-- Corrects `kept_as` and `kept_from` of locked jobs, so retention counts from their end. A job that has not ended, or is indeterminate,
-- gets no `kept_from` and so leaves the index job_kept. The trigger job_changed puts it back when it ends.
create or replace function gaia.refile_jobs(the_subsystem text, keys text[]) returns void
language plpgsql as $$
declare
    places constant pg_catalog.tid[] := gaia.places_of_jobs(the_subsystem, keys);
begin
    update gaia.job
    set kept_as = gaia.kept_as(job), kept_from = case when state <> 'indeterminate' then finished_at end, reviews = 0
    where ctid = any (places);
end $$;

-- Deletes locked jobs and their rows in other tables. Triggers delete their steps and logs.
create or replace function gaia.delete_jobs(the_subsystem text, keys text[]) returns void
language plpgsql as $$
declare
    places constant pg_catalog.tid[] := gaia.places_of_jobs(the_subsystem, keys);
begin
    with gone as (
        delete from gaia.job where ctid = any (places)
        -- A step without an undo has no row while it runs. So a job that was interrupted may have run one that we do not know.
        returning subsystem, key, created_at, steps_begun > 0 or state <> 'succeeded' and not gaia.has_never_run(job) as may_have_steps
    ), used_keys as (
        -- The revision is not random, so that it is the same if a failover makes us delete the job twice.
        insert into gaia.used_key (hash, revision)
        select distinct on (1) gaia.key_hash(subsystem, key), 100000000 + abs(gaia.microseconds(created_at)) % 900000000
        from gone where may_have_steps order by 1
        on conflict (hash) do update set revision = excluded.revision, deleted_at = now()
    ), sorted as (
        select * from gone order by subsystem, key
    ), cancellations as (
        -- The next job with this key must not be cancelled by an old request.
        delete from gaia.cancellation using sorted where cancellation.subsystem = sorted.subsystem and cancellation.key = sorted.key
    ), discarded as (
        delete from gaia.discarded_job using sorted where discarded_job.subsystem = sorted.subsystem and discarded_job.key = sorted.key
    ), dead_letters as (
        -- An earlier message with this key may have been dead-lettered. This job has replaced it.
        delete from gaia.dead_letter using sorted where dead_letter.subsystem = sorted.subsystem and dead_letter.key = sorted.key
    ), signals as (
        delete from gaia.signal where key = any (keys) and subsystem = the_subsystem
    ), unpublished as (
        delete from gaia.unpublished where key = any (keys) and subsystem = the_subsystem
    )
    delete from gaia.dependency using gone where dependency.subsystem = gone.subsystem and dependency.key = gone.key;
    -- Otherwise a retry of the next job with the key would run these dependents again, or count their on_failure jobs as its own.
    update gaia.dependency set is_detached = true
    where ctid = any (array(
        select locked.ctid from unnest(keys) given, lateral (
            select ctid from gaia.dependency
            where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || given
              and not gaia.is_unfinished(dependency.subsystem, dependency.key)
            for update skip locked) locked));
    perform gaia.delete_waiters(array_agg(subsystem), array_agg(key), array_agg(reply_to), array_agg(correlation_id))
    from gaia.waiter where key = any (keys) and subsystem = the_subsystem;
end $$;

-- Removes the payloads, outputs, steps and logs of locked jobs. We keep their signals' keys, so that we still recognise a repeated signal.
create or replace function gaia.remove_details(the_subsystem text, keys text[]) returns void
language plpgsql as $$
declare
    places constant tid[] := gaia.places_of_jobs(the_subsystem, keys);
begin
    with steps as (
        delete from gaia.step where key = any (keys) and subsystem = the_subsystem
    ), logs as (
        delete from gaia.job_log where key = any (keys) and subsystem = the_subsystem
    ), signals as (
        update gaia.signal set payload = null where key = any (keys) and subsystem = the_subsystem
    )
    update gaia.job
    set details_removed = true, payload = '', output = null, progress = null,
        headers = case when headers is not null or not erased then gaia.hashed_headers(type, headers) end,
        steps = 0, steps_started = 0, step_bytes = 0,
        kept_as = 'succeeded', kept_from = finished_at, reviews = 0,
        -- If a feature such as Memory has already blanked the payload, only the stored hash still describes the original. So we keep it.
        payload_hash = case when payload_hash <> gaia.text_hash(payload) then payload_hash else gaia.content_hash(payload) end
    where ctid = any (places);
end $$;

-- Applies retention to locked jobs, and returns how many it deleted. Details go after `span`, rows after `key_span`. Each job's verdict:
--   'early'     the job is unfinished or too young, or another retention time applies to it
--   'needed'    something still needs it, so retention looks again later
--   'details'   its details are removed
--   'key'       it is deleted
create or replace function gaia.retain_jobs(the_subsystem text, keys text[], span interval, key_span interval, slack interval)
returns integer
language plpgsql as $$
declare
    run_keys constant text[] := array(select key from unnest(keys) given, gaia.job_by_key(the_subsystem, given) where run is not null);
    places tid[];
    kept_runs text[];
    verdicts record;
begin
    -- We keep a run's jobs until all of them are old enough to delete. Mark those that are old enough as `outlived`.
    places := gaia.places_of_jobs(the_subsystem, array(
        select key from unnest(run_keys) given, gaia.job_by_key(the_subsystem, given)
        where not outlived and state <> 'indeterminate' and finished_at < now() - key_span));
    update gaia.job set outlived = true where ctid = any (places);
    with runs as materialized (select distinct run from unnest(run_keys) given, gaia.job_by_key(the_subsystem, given) where outlived)
    select array_agg(run) into kept_runs from runs where gaia.is_run_kept(run);

    with judged as materialized (
        select key, case
            when state not in ('succeeded', 'discarded', 'cancelled') or finished_at >= now() - span
                or kept_as <> gaia.kept_as(job) then 'early'
            when is_needed then 'needed'
            when finished_at >= now() - key_span then 'details'
            when run = any (kept_runs) then case when state = 'succeeded' and not details_removed then 'details' else 'needed' end
            when is_key_needed is not true then 'key'
            when details_removed then 'needed'
            else 'details' end as verdict
        from unnest(keys) given, gaia.job_by_key(the_subsystem, given) job, gaia.need_for(the_subsystem, given)
    )
    select array_agg(key) filter (where verdict = 'early') as early, array_agg(key) filter (where verdict = 'needed') as needed,
        array_agg(key) filter (where verdict = 'key') as keys, array_agg(key) filter (where verdict = 'details') as details
    into verdicts from judged;
    perform gaia.refile_jobs(the_subsystem, verdicts.early);
    -- Postpone the jobs that are still needed. The delay until we check them again doubles each time, from 10 seconds to about a day.
    places := gaia.places_of_jobs(the_subsystem, verdicts.needed);
    update gaia.job set reviews = least(reviews + 1, 13), kept_from = now() - span - slack + interval '10 seconds' * 2 ^ reviews
    where ctid = any (places);
    perform gaia.remove_details(the_subsystem, verdicts.details), gaia.delete_jobs(the_subsystem, verdicts.keys);
    return coalesce(cardinality(verdicts.keys), 0);
end $$;

-- Applies retention to the next batch of old jobs with this type and `kept_as`, from the time `start` on. We skip locked jobs. Jobs stay
-- untouched for `span`, and their rows stay for `key_span`. Pass `next` as the next call's `start`. It is null when no job is left.
create or replace function gaia.retain(
    the_type text, the_kept_as text, span interval, key_span interval, start timestamptz, out deleted integer, out next timestamptz)
language plpgsql as $$
declare
    jobs_max constant integer := 500;
    -- Limits the size of a batch, or a batch of large jobs would always time out. Each step, log line and 25 bytes of text count as 1.
    weight_max constant integer := 100000;
    -- `kept_from` is often a job's creation time, and most jobs end within `slack` of it. We wait that much longer, to read few too early.
    slack constant interval := least(span / 2, '30 seconds');
    subsystems text[];
    keys text[];
begin
    select array_agg(subsystem) filter (where before < weight_max), array_agg(key) filter (where before < weight_max),
        case when count(*) = jobs_max or max(before) >= weight_max then max(kept_from) filter (where before < weight_max) end
    into subsystems, keys, next
    from (
        select subsystem, key, kept_from, sum(weight) over (rows unbounded preceding) - weight as before
        from (
            select subsystem, key, kept_from,
                steps + (octet_length(payload) + coalesce(octet_length(output), 0) + step_bytes) / 25 + coalesce((
                    select least(number, 2000) from gaia.job_log where key = job.key and subsystem = job.subsystem
                    order by number desc limit 1), 0) as weight
            from gaia.job
            where type collate "C" = the_type and kept_as collate "C" = the_kept_as
              and kept_from >= start and kept_from < now() - span - slack
            order by kept_from
            limit jobs_max
            for update of job skip locked
        ) locked
    ) weighed;
    -- All jobs of a type normally have the same subsystem. We still group by subsystem, in case somebody has changed a type by hand.
    select coalesce(sum(gaia.retain_jobs(subsystem, its_keys, span, key_span, slack)), 0) into deleted
    from (select subsystem, array_agg(key) as its_keys from unnest(subsystems, keys) as job (subsystem, key) group by subsystem) batch;
end $$;
