-- Retention deletes old jobs in two stages: first their details, such as the payload, and later their rows. See docs/scaling.md.
--
-- It counts from a job's end, but finds most jobs by their creation time in gaia.job_batch, so that a completion need not update an index.
-- For example, one claim stores 250 jobs, and a week later we visit their batch. We delete the 248 plain jobs that have succeeded, all at
-- once. One job has ended late, and one has failed. These two are *filed*: each gets a row in gaia.kept_job, which has its own time.
--
-- This file finds the old jobs. needs.functions.sql decides about those that are not so simple, and deleting.functions.sql does the work.

-- How much longer than `span` we wait before we look at a job. Most jobs end within this time of their creation, so few are too young.
create or replace function gaia.retention_slack(span interval) returns interval
language sql immutable as $$ select least(span / 2, '30 seconds') $$;

-- Returns the values of gaia.job_batch.kept_as that we visit for one of a type's retention times.
-- - 'details': the row is unchecked. It can have discarded jobs, whose retention time can be the shortest.
-- - 'checked': its jobs have succeeded, and still have their details.
-- - 'succeeded': its jobs have lost their details.
create or replace function gaia.batches_for(the_kept_as text) returns text[]
language sql immutable as $$
    select case the_kept_as when 'details' then '{details,checked}' when 'discarded' then '{details}' else '{succeeded}' end::text[]
$$;

-- Locks the next old jobs of a type, oldest first, and skips those that are locked. The arguments are those of gaia.retain.
-- - batch: the ctid of the job's row in gaia.job_batch, which is locked too. Null if the job is filed.
-- - weight: each step, log line and 25 bytes of text count as 1.
-- - plan: 'delete' or 'details' for a plain job that has succeeded, unless another table has its key. 'stay' if the job can wait in its
--   batch, or is deleted already. Otherwise we must judge it: 'whole' if it has succeeded and has its details, else null.
-- Without a sort, PostgreSQL merges the three index scans, and stops them at the limit.
create or replace function gaia.lock_old_jobs(
    the_type text, the_kept_as text, span interval, key_span interval, start timestamptz, jobs_max integer)
returns table (subsystem text, key text, place tid, batch tid, since timestamptz, weight bigint, plan text)
language plpgsql set enable_sort = off set jit = off set plan_cache_mode = force_generic_plan as $$
#variable_conflict use_column
declare
    due constant timestamptz := now() - span - gaia.retention_slack(span);
    details_due constant timestamptz := now() - span;
    keys_due constant timestamptz := now() - key_span;
    kinds constant text[] := gaia.batches_for(the_kept_as);
    has_logs constant boolean := exists (select from gaia.job_log);
begin
    return query
    select entry.subsystem, entry.key, place, batch, since,
        coalesce(bytes / 25, 0)
            + case when not is_plain then (select weight from gaia.weight_of_steps(entry.subsystem, entry.key)) else 0 end
            + case when has_logs then coalesce((
                select least(number, 2000) from gaia.job_log where key = entry.key and subsystem = entry.subsystem
                order by number desc limit 1), 0) else 0 end,
        case when batch is null then null
            when place is null or the_kept_as = 'discarded' and (is_simple or details_removed) then 'stay'
            when details_removed and the_kept_as = 'details' and finished_at >= keys_due then 'stay'
            when is_simple and finished_at < keys_due then 'delete'
            when is_simple and finished_at < details_due then 'details'
            when has_succeeded and not details_removed then 'whole' end
    from (
        select subsystem, unnest(keys) as key, batch, since
        from (
            (select subsystem, array[key], null::tid, kept_from from gaia.kept_job
            where type = the_type and kept_as = the_kept_as and kept_from >= start and kept_from < due order by kept_from)
            union all
            (select subsystem, keys, ctid, created_at from gaia.job_batch
            where type = the_type and kept_as = kinds[1] and created_at >= start and created_at < due order by created_at)
            union all
            (select subsystem, keys, ctid, created_at from gaia.job_batch
            where type = the_type and kept_as = kinds[2] and created_at >= start and created_at < due order by created_at)
            order by 4 offset 0
        ) listed (subsystem, keys, batch, since)
        where batch is null or exists (select from gaia.job_batch where ctid = batch for update skip locked)
        offset 0
    ) entry
    -- A batch can have the key of a deleted job, and a newer job can have that key.
    left join lateral (
        select ctid as place, is_plain, is_plain and state = 'succeeded' as is_simple, state = 'succeeded' as has_succeeded, finished_at,
            details_removed, octet_length(payload) + coalesce(octet_length(output), 0) as bytes
        from gaia.job where subsystem = entry.subsystem and key = entry.key and (batch is null or created_at = since)
        for update skip locked) job on true
    where place is not null
       or batch is not null and not exists (select from gaia.job_by_key(entry.subsystem, entry.key) where created_at = since)
    limit jobs_max;
end $$;

-- Returns those of the keys of plain jobs that are in a table that gaia.need_for or gaia.delete_jobs must see. Most of these tables are
-- empty most of the time. The leader attaches an upstream job only some time after the commit, and not if it has succeeded.
create or replace function gaia.mentioned_among(the_subsystem text, keys text[]) returns text[]
language plpgsql stable as $$
begin
    return array(
        select key from gaia.scheduled_job
        where key = any (keys) and subsystem = the_subsystem and exists (select from gaia.scheduled_job)
        union all
        select key from gaia.unpublished where key = any (keys) and subsystem = the_subsystem and exists (select from gaia.unpublished)
        union all
        select key from gaia.cancellation where key = any (keys) and subsystem = the_subsystem and exists (select from gaia.cancellation)
        union all
        select key from gaia.dead_letter where key = any (keys) and subsystem = the_subsystem and exists (select from gaia.dead_letter)
        union all
        select key from gaia.signalled_among(the_subsystem, keys)
        union all
        select key from unnest(keys) as given (key)
        where exists (select from gaia.dependency)
          and exists (select from gaia.dependencies_on(the_subsystem || '/' || given.key) offset 0));
end $$;

-- Replaces the rows of gaia.job_batch that we have visited for `the_kept_as`. We have deleted the jobs with the keys `deleted`, have looked
-- at those in `others`, and have not come to the rest. A filed job gets a row of its own, which gaia.unlist_jobs can find by its key.
create or replace function gaia.relist_jobs(batches tid[], the_kept_as text, the_subsystem text, deleted text[], others text[]) returns void
language plpgsql as $$
begin
    with visited as (
        delete from gaia.job_batch where ctid = any (batches) returning *
    ), rest as (
        select created_at, hash, subsystem, type, key, number,
            case when (key in (select unnest(others))) is not true then kept_as else coalesce((
                select case
                    when not is_plain and exists (select from gaia.kept_job where key = job.key and subsystem = job.subsystem offset 0)
                        then 'filed'
                    when details_removed then 'succeeded'
                    when the_kept_as = 'discarded' and is_plain and state = 'succeeded' then 'checked'
                    else listed.kept_as end
                from gaia.job_by_key(listed.subsystem, listed.key) job where job.created_at = listed.created_at), 'gone') end as kept_as
        from (select *, unnest(keys) as key, generate_subscripts(keys, 1) as number from visited) listed
        -- With `is not true`, PostgreSQL uses a hash table. A join could take quadratic time.
        where (subsystem = the_subsystem and key in (select unnest(deleted))) is not true
        offset 0
    )
    insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys, kept_as)
    select cardinality(keys) = 1, created_at, gaia.key_hash(subsystem, keys[1]), subsystem, type, keys, nullif(kept_as, 'filed')
    from (
        select created_at, subsystem, type, kept_as, array_agg(key) as keys from rest where kept_as <> 'gone'
        -- We split a large row, or each call would write the rest of it again.
        group by created_at, hash, subsystem, type, kept_as, case kept_as when 'filed' then number else (number - 1) / 500 end) parts;
end $$;

-- Applies retention to the next old jobs with this type and `kept_as`, from the time `start` on. We skip locked jobs. Jobs stay untouched
-- for `span`, and their rows stay for `key_span`. Pass `next` as the next call's `start`. It is null when no job is left.
create or replace function gaia.retain(
    the_type text, the_kept_as text, span interval, key_span interval, start timestamptz, out deleted integer, out next timestamptz)
language plpgsql set plan_cache_mode = force_generic_plan as $$
declare
    jobs_max constant integer := 500;
    -- Limits the size of a call, or one with large jobs would always time out.
    weight_max constant integer := 100000;
    -- Only somebody who changes a type by hand can give a job another subsystem. We judge such a job.
    own constant text := split_part(the_type, '.', 1);
    old record;
    mentioned text[];
begin
    select array_agg(key) filter (where plan = 'delete') as keys, array_agg(place) filter (where plan = 'delete') as places,
        array_agg(key) filter (where plan = 'details') as details, array_agg(key) filter (where plan = 'stay') as staying,
        array_agg(subsystem) filter (where plan = 'judge') as judged_subsystems, array_agg(key) filter (where plan = 'judge') as judged,
        bool_and(is_whole) filter (where plan = 'judge') as are_whole, array_agg(batch) filter (where batch is not null) as batches,
        case when count(*) = jobs_max or sum(weight) >= weight_max then max(since) end as next
    into old
    from (
        select subsystem, key, place, batch, since, weight, sum(weight) over (rows unbounded preceding) - weight as before,
            case when plan = 'stay' or plan <> 'whole' and subsystem = own then plan else 'judge' end as plan,
            (plan = 'whole' and subsystem = own) is true as is_whole
        from gaia.lock_old_jobs(the_type, the_kept_as, span, key_span, start, jobs_max)
    ) weighed
    where before < weight_max;
    deleted := 0;
    next := old.next;
    if old.keys is not null or old.details is not null then
        mentioned := gaia.mentioned_among(own, old.keys || old.details);
    end if;
    if mentioned <> '{}' then
        mentioned := array(select distinct unnest(mentioned));
        old.are_whole := false;
        old.judged := old.judged || mentioned;
        old.judged_subsystems := old.judged_subsystems || array_fill(own, array[cardinality(mentioned)]);
        old.details := array(select unnest(old.details) except select unnest(mentioned));
        select array_agg(key), array_agg(place) into old.keys, old.places
        from unnest(old.keys, old.places) as job (key, place) where key not in (select unnest(mentioned));
    end if;
    if old.keys is not null then
        delete from gaia.job where ctid = any (old.places);
        get diagnostics deleted = row_count;
    end if;
    perform gaia.remove_details(own, old.details);
    -- The same retention time applies to all whole jobs, so gaia.judge_old_jobs need not read each one to sort them.
    deleted := deleted + case when old.are_whole then gaia.retain_jobs(own, old.judged, the_kept_as, span, key_span)
        else coalesce(gaia.judge_old_jobs(old.judged_subsystems, old.judged, the_kept_as, span, key_span), 0) end;
    if old.batches is not null then
        perform gaia.relist_jobs(old.batches, the_kept_as, own, old.keys, old.details || old.staying || old.judged);
    end if;
end $$;
