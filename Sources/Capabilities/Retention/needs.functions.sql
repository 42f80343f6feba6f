-- Decides whether an old job can go, and files those that must stay. retention.functions.sql has the overview.

-- Returns which of the type's retention times applies to a job next. 'details' is the time until its payload and output are removed.
-- 'succeeded' and 'discarded' are the times until its row goes. A cancelled job of a run can be retried, so it keeps its details.
-- The result is a table of one row, so that PostgreSQL can inline the function.
create or replace function gaia.kept_as(job gaia.job) returns table (kept_as text)
language sql stable as $$
    select case
        when job.state = 'discarded' then 'discarded'
        when job.details_removed or job.state = 'cancelled' and (select run is not null from gaia.job_family_of(job.subsystem, job.key))
            then 'succeeded'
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
        or job.state = 'discarded' and not job.is_plain and not job.is_dropped and gaia.needs_undo(job)
        -- A dependent job that can still run needs the states and outputs of its upstream jobs.
        or exists (
            select from gaia.dependencies_on(job.subsystem || '/' || job.key) dependency,
                gaia.job_by_key(dependency.subsystem, dependency.key) dependent
            where dependent.state not in ('succeeded', 'cancelled') or dependent.state = 'cancelled'
                and (select run is not null from gaia.job_family_of(dependent.subsystem, dependent.key))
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
        or family.run is not null
            and (select checked_at < job.finished_at and check_at is not null from gaia.cron_result where run = family.run) is true
        -- A job that called this one is still waiting, and has not copied the result yet.
        or family.is_called and (select is_awaited from gaia.has_waiting_caller(job.subsystem, job.key))
        -- This job ran in place of a debounced job, and that job has not copied the result yet.
        or not job.is_plain and (select debounce is not null from gaia.job_order_of(job.subsystem, job.key))
            and exists (select from gaia.backlog where subsystem = job.subsystem and replaced_by = job.key offset 0)
        -- The job was cancelled while an upstream job is under way. That job's next attempt may name it as `next` in gaia.fan_out.
        or job.state = 'cancelled' and exists (
            select from gaia.dependencies_of(job.subsystem, job.key)
            where not is_call
              and (select finished_at is null and claimed_at is not null from gaia.job_by_key(upstream_subsystem, upstream_key)))
        -- The reasons for `is_key_needed` below also apply to a job that has not succeeded, but only a succeeded job can be kept without
        -- its details. So we keep such a job whole if `is_copied`, or if its parent is unfinished or indeterminate. A failed parent does
        -- not count, or parent and child could keep each other forever.
        or job.state <> 'succeeded' and (is_copied or family.parent_key is not null and exists (
            select from gaia.parent_of(job) where finished_at is null or state = 'indeterminate')) is true,
        job.state = 'succeeded' and (
            -- The job's parent can run again, and would then enqueue it a second time.
            family.parent_key is not null and (
                select state <> 'succeeded'
                    and (state <> 'cancelled' or (select run is not null from gaia.job_family_of(parent.subsystem, parent.key)))
                from gaia.job_by_key(family.parent_subsystem, family.parent_key) parent where created_at = family.parent_created_at)
            or is_copied)
    from gaia.job_by_key(the_subsystem, the_key) job, gaia.job_family_of(the_subsystem, the_key) family, lateral (
        -- `is_copied`: a caller's step has a copy of this job's output or error. To erase a person from that copy, we need this job's row.
        select family.is_called and exists (
            select from (select exists (select from gaia.job_people where key = job.key and subsystem = job.subsystem offset 0) offset 0)
                named (has_people), gaia.callers_with_copy(job.subsystem, job.key) caller
            where has_people or job.subject is not null
                and job.subject is distinct from (select subject from gaia.job_by_key(caller.subsystem, caller.key)))
    ) caller (is_copied)
$$;

-- Files locked jobs, so that retention counts from their end. A job that has not ended, or is indeterminate, gets no `kept_from`, and so is
-- not in the index job_kept. gaia.refile_job puts it there when it ends.
create or replace function gaia.file_jobs(the_subsystem text, keys text[]) returns void
language plpgsql strict as $$
begin
    perform gaia.attach(array_fill(the_subsystem, array[cardinality(keys)]), keys);
    insert into gaia.kept_job (subsystem, key, type, kept_as, kept_from)
    select subsystem, key, type, kept_as, case when state <> 'indeterminate' then finished_at end
    from (select distinct unnest(keys)) listed (given), gaia.job_by_key(the_subsystem, given) job, gaia.kept_as(job)
    on conflict (key, subsystem) do update set kept_as = excluded.kept_as, kept_from = excluded.kept_from, reviews = 0;
end $$;

-- Files locked jobs that are still needed. The delay until we check them again doubles each time, from 10 seconds to about a day.
create or replace function gaia.file_needed_jobs(the_subsystem text, keys text[], the_kept_as text, span interval) returns void
language plpgsql strict as $$
declare
    due constant timestamptz := now() - span - gaia.retention_slack(span);
begin
    perform gaia.attach(array_fill(the_subsystem, array[cardinality(keys)]), keys);
    insert into gaia.kept_job as filed (subsystem, key, type, kept_as, kept_from, reviews)
    select subsystem, key, type, the_kept_as, due + interval '10 seconds', 1
    from (select distinct unnest(keys)) listed (given), gaia.job_by_key(the_subsystem, given)
    on conflict (key, subsystem) do update
    set kept_as = the_kept_as, kept_from = due + interval '10 seconds' * 2 ^ filed.reviews, reviews = least(filed.reviews + 1, 13);
end $$;

-- We keep a run's jobs until all of them are old enough to delete. `places` are the rows in gaia.job_family of those of these locked jobs
-- that have become old enough. `kept_runs` are the runs of old jobs that must still stay.
create or replace function gaia.find_outlived(
    the_subsystem text, keys text[], the_kept_as text, key_span interval, out places tid[], out kept_runs text[])
language plpgsql stable as $$
begin
    with old as materialized (
        select family.* from unnest(keys) given, lateral (
            select ctid as place, key, run, outlived from gaia.job_family where key = given and subsystem = the_subsystem offset 0) family
        where run is not null and (outlived or (
            select state <> 'indeterminate' and finished_at < now() - key_span and kept_as = the_kept_as
            from gaia.job_by_key(the_subsystem, family.key) job, gaia.kept_as(job)))
    )
    select array(select place from old where not outlived),
        array(select run from old group by run having gaia.is_run_kept(run, array_agg(place)))
    into places, kept_runs;
end $$;

-- Applies retention to locked jobs, and returns how many it deleted. Details go after `span`, rows after `key_span`. Each job's verdict:
--   'early'     the job is unfinished or too young, or another retention time applies to it
--   'needed'    something still needs it, so retention looks again later
--   'details'   its details are removed
--   'key'       it is deleted
create or replace function gaia.retain_jobs(the_subsystem text, keys text[], the_kept_as text, span interval, key_span interval)
returns integer
language plpgsql as $$
declare
    old constant record := gaia.find_outlived(the_subsystem, keys, the_kept_as, key_span);
    verdicts record;
begin
    with judged as materialized (
        select key, case
            when state not in ('succeeded', 'discarded', 'cancelled') or finished_at >= now() - span or kept_as <> the_kept_as then 'early'
            when is_needed then 'needed'
            when finished_at >= now() - key_span then 'details'
            when old.kept_runs <> '{}' and (select run = any (old.kept_runs) from gaia.job_family_of(the_subsystem, given))
                then case when state = 'succeeded' and not details_removed then 'details' else 'needed' end
            when is_key_needed is not true then 'key'
            when details_removed then 'needed'
            else 'details' end as verdict
        from unnest(keys) given, gaia.job_by_key(the_subsystem, given) job, gaia.kept_as(job), gaia.need_for(the_subsystem, given)
    )
    select array_agg(key) filter (where verdict = 'early') as early, array_agg(key) filter (where verdict = 'needed') as needed,
        array_agg(key) filter (where verdict = 'key') as keys, array_agg(key) filter (where verdict = 'details') as details
    into verdicts from judged;
    -- Most old jobs are deleted at once, so we mark only those that stay.
    if cardinality(verdicts.keys) is distinct from cardinality(keys) then
        update gaia.job_family set outlived = true where ctid = any (old.places) and (key in (select unnest(verdicts.keys))) is not true;
    end if;
    perform gaia.file_jobs(the_subsystem, verdicts.early), gaia.file_needed_jobs(the_subsystem, verdicts.needed, the_kept_as, span);
    perform gaia.remove_details(the_subsystem, verdicts.details), gaia.delete_jobs(the_subsystem, verdicts.keys);
    return coalesce(cardinality(verdicts.keys), 0);
end $$;

-- The same for jobs of any subsystem. A batch that is due for 'details' can have jobs to which 'succeeded' applies. That time is
-- `key_span`, so they need not wait for the next round.
create or replace function gaia.judge_old_jobs(subsystems text[], keys text[], the_kept_as text, span interval, key_span interval)
returns integer
language plpgsql strict as $$
begin
    return (
        select sum(gaia.retain_jobs(subsystem, its_keys, applies, case when applies = the_kept_as then span else key_span end, key_span))
        from (
            select job.subsystem, array_agg(job.key) as its_keys,
                case when the_kept_as = 'details' and kept_as = 'succeeded' then kept_as else the_kept_as end as applies
            from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job, gaia.kept_as(job)
            group by 1, 3 order by 3 desc) parts);
end $$;
