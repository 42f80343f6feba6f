-- Bulk actions: retry, cancel or drop the jobs that match a filter, or run them before their time.
--
--   counting ─▶ ready ─▶ running ─▶ done
--       │         │       │ ▲  └──▶ stopped
--       ▼         ▼       ▼ │         ▲
--        abandoned       failed ──────┘
--
-- Counting stores the matches in gaia.bulk_job. The leader deletes each row in the transaction that acts on its job. So an action
-- reaches only the jobs that it has counted, and each at most once.

-- Merges a patch into a payload: {"a":1,"b":2} with the patch {"b":3} gives {"a":1,"b":3}. We format the result as `RawJSON` does.
-- Returns null if there is no patch, or if PostgreSQL cannot read the payload or the patch.
create or replace function gaia.patched(payload text, patch text) returns text
language plpgsql immutable strict as $$
begin
    return (
        select '{' || coalesce(string_agg(to_json(key) || ':' || value::text, ',' order by key collate "C"), '') || '}'
        from (
            select * from json_each(payload::json) where key <> all (array(select json_object_keys(patch::json)))
            union all
            select * from json_each(patch::json)) members);
exception when data_exception or program_limit_exceeded then
    return null;
end $$;

-- Whether a JSON patch contains this person's id as a string, either "ID" or "user:ID".
create or replace function gaia.patch_names(patch text, person text) returns boolean
language sql stable as $$
    select strpos(patch, to_json(person)::text) > 0 or strpos(patch, to_json('user:' || person)::text) > 0
$$;

-- Returns why a bulk action must skip a job, or null: 'clean-up', 'dropped', 'unpatchable', 'no-time', its state, or a retry's refusal.
-- `compensated` lists the failed jobs whose on_failure job has begun. The caller gets it from gaia.compensated, once for a whole batch.
create or replace function gaia.bulk_objection(bulk gaia.bulk_action, job gaia.job, compensated text[]) returns text
language sql stable as $$
    select case
        when bulk.verb = 'cancel' then
            case when job.finished_at is not null then job.state when job.is_cleanup and not bulk.includes_cleanup then 'clean-up' end
        when bulk.verb = 'drop' then case when job.state <> 'discarded' then job.state when job.is_dropped then 'dropped' end
        when bulk.verb = 'run' then case when not gaia.can_run_now(job) then 'no-time' end
        else coalesce(
            (gaia.retry_objection(job, false, compensated)).reason,
            case when bulk.patch is not null and gaia.patched(job.payload, bulk.patch) is null then 'unpatchable' end)
    end
$$;

-- Returns a job's sort key within a bulk action.
-- - Cancel: cancelling one job can let another start. So we take the waiting jobs first, and cancel a group from its last job backwards.
-- - Retry and drop: we sort by the time that a job ended, or by its creation if it has a group. Clean-up jobs come last.
-- - Run: we sort by the time at which a job is due.
create or replace function gaia.bulk_place(verb text, job gaia.job) returns bigint[]
language sql stable as $$
    select case
        when verb = 'run' then array[gaia.microseconds(nullif(job.not_before, 'infinity'))]
        when verb <> 'cancel' then array[
            job.is_cleanup::integer, gaia.microseconds(case when job.group_name is null then job.finished_at else job.created_at end),
            coalesce(job.group_position, 0)]
        when job.group_name is not null then coalesce(
            (select array[2, -position] from gaia.backlog where key = job.key and subsystem = job.subsystem), '{0}')
        else array[
            case when job.waits_for in ('jobs', 'step') then 1 when job.state <> 'running' then 3 else 4 end,
            -gaia.microseconds(job.created_at)] end
$$;

-- Adds up two objects of counts. For example, {"queued": 1} and {"queued": 2, "running": 1} give {"queued": 3, "running": 1}.
create or replace function gaia.add_counts(counts jsonb, more jsonb) returns jsonb
language sql immutable as $$
    select counts || coalesce(jsonb_object_agg(key, value::bigint + coalesce((counts ->> key)::bigint, 0)), '{}') from jsonb_each_text(more)
$$;

-- Counts the other jobs that need these jobs to succeed, directly or through a chain of dependencies. `jobs` has SUBSYSTEM/KEY names.
create or replace function gaia.count_downstream(jobs text[], at_most integer) returns bigint
language sql stable as $$
    with recursive reached (job) as (
        select unnest(jobs)
        union
        select unnest(array(
            select subsystem || '/' || key from gaia.open_dependency
            where upstream_subsystem || '/' || upstream_key = reached.job and not always))
        from reached)
    select count(*) from (select from reached offset (select count(distinct job) from unnest(jobs) job) limit at_most) downstream
$$;

-- Adds one page of search results to an action that is counting. The page begins at `the_cursor`, and `next_cursor` is null after
-- the last page. A second call with the same page changes nothing.
create or replace function gaia.bulk_count(the_id text, the_cursor text, next_cursor text, subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    jobs_max constant integer := 1000000;
    followed_max constant integer := 10000;
    bulk gaia.bulk_action;
    compensated text[];
begin
    select * into bulk from gaia.bulk_action where id = the_id and state = 'counting' and search_cursor = the_cursor for update;
    if not found then
        return;
    end if;
    compensated := array(select job from gaia.compensated(
        array(select subsystem || '/' || key from unnest(subsystems, keys) given (subsystem, key) where bulk.verb = 'retry'), '{}'));
    with matched as materialized (
        select job.subsystem, job.key, type, state, subject, coalesce(retried_at, created_at) as since,
            gaia.bulk_objection(bulk, job, compensated) as objection, gaia.bulk_place(bulk.verb, job) as place
        from unnest(subsystems, keys) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
    ), taken as materialized (
        select * from matched where objection is null limit jobs_max - bulk.jobs
    ), stored as (
        insert into gaia.bulk_job select bulk.id, place, subsystem, key, since from taken on conflict do nothing
    )
    select bulk.jobs + (select count(*) from taken), bulk.jobs + (select count(*) from matched where objection is null) > jobs_max,
        bulk.longer_subjects + (select count(*) from taken where subject <> nullif(bulk.filter ->> 'subject', '')),
        array(select unnest(bulk.types) union select type from taken order by 1),
        gaia.add_counts(bulk.states, (select jsonb_object_agg(state, count) from (select state, count(*) from taken group by 1) counted)),
        gaia.add_counts(bulk.left_alone, (
            select jsonb_object_agg(objection, count)
            from (select objection, count(*) from matched where objection is not null group by 1) counted)),
        bulk.examples || (
            select coalesce(jsonb_object_agg(
                objection, jsonb_path_query_array(coalesce(bulk.examples -> objection, '[]') || names, '$[0 to 4]')), '{}')
            from (
                select objection, jsonb_agg(subsystem || '/' || key order by subsystem, key) as names from matched
                where objection is not null and bulk.verb = 'retry' group by 1) named)
    into bulk.jobs, bulk.is_cut, bulk.longer_subjects, bulk.types, bulk.states, bulk.left_alone, bulk.examples;
    if next_cursor is null or bulk.is_cut then
        bulk.state := 'ready';
        if bulk.verb in ('cancel', 'drop') and bulk.jobs <= followed_max then
            bulk.downstream := gaia.count_downstream(
                array(select subsystem || '/' || key from gaia.bulk_job where action = bulk.id), followed_max);
        end if;
        -- The filter can name a person who is already erased. Their id must not stay in the ledger.
        if gaia.erased_among(array[bulk.filter ->> 'subject']) <> '{}' then
            bulk.filter := null;
        end if;
        -- A text that was searched for can be a secret, or contain such an id. We no longer need it.
        bulk.filter := bulk.filter || coalesce(
            (select jsonb_object_agg(name, '(hidden)'::text) from unnest(array['error', 'payload']) name where bulk.filter ->> name <> ''),
            '{}');
    end if;
    update gaia.bulk_action
    set state = bulk.state, filter = bulk.filter, jobs = bulk.jobs, is_cut = bulk.is_cut, types = bulk.types, states = bulk.states,
        left_alone = bulk.left_alone, longer_subjects = bulk.longer_subjects, downstream = bulk.downstream, examples = bulk.examples,
        search_cursor = case bulk.state when 'counting' then next_cursor else '' end, changed_at = now()
    where id = bulk.id;
end $$;

-- A bulk retry runs its jobs in growing batches (waves), to test whether the cause of their failure is fixed. This rates one retried job:
-- 'passed', 'failed', 'busy' (too early to tell), or 'unknown' (the job tells us nothing about the cause).
create or replace function gaia.wave_verdict(bulk gaia.bulk_action, job gaia.job) returns text
language sql stable as $$
    select case
        when job.state = 'succeeded' then 'passed'
        when job.state = 'cancelled' then 'unknown'
        when job.finished_at is not null then 'failed'
        -- An attempt has failed. If no retried job has passed yet, we conclude that the cause is not fixed. Otherwise it can be bad luck,
        -- so we wait for the job's next attempt, unless the action continues after failures anyway.
        when job.state = 'retrying' and (bulk.passed = 0 or bulk.continues) then 'failed'
        -- The job's group is blocked, perhaps by a failed job that we retry only in a later batch. So this batch must not wait for it.
        when job.state = 'queued' and job.group_name is not null and gaia.progress_of(job.subsystem, job.key) = 'stopped' then 'unknown'
        -- A job can wait for days in a step or for other jobs, and must not hold up the next batch. So we rate a waiting job as 'passed'
        -- a minute after its retry, or at once if it will sleep for more than a minute.
        when job.state = 'scheduled' and (
            select wait = 'sleeping' and job.not_before > now() + '1 minute'
                or wait is not null and job.retried_at < now() - interval '1 minute'
            from gaia.wait_of(job.subsystem, job.key, job.waits_for) wait) then 'passed'
        else 'busy' end
$$;

-- Works on the next batch of a running bulk action, and returns whether it handled any job. A retry starts a batch only when the previous
-- one has ended. We leave locked jobs to a later call. A retry must also lock the dependents that were cancelled because of its jobs.
-- If it cannot get one of those locks in time, we leave the whole batch to a later call.
create or replace function gaia.bulk_advance(the_id text, the_term bigint) returns boolean
language plpgsql set lock_timeout = '200ms' as $$
declare
    batch_max constant integer := 625;
    bulk gaia.bulk_action;
    previous gaia.bulk_action;
    counted record;
    stored gaia.job;
    room integer;
    failed text[];
    compensated text[];
    has_advanced boolean := false;
    subsystems text[] := '{}';
    keys text[] := '{}';
    payloads text[] := '{}';
    -- Groups that have a locked job, as SUBSYSTEM/GROUP. We postpone their other jobs too, to keep each group in order.
    held text[] := '{}';
begin
    select * into bulk from gaia.bulk_action
    where id = the_id and state in ('running', 'failed') and exists (select from gaia.leader where term = the_term)
    for update skip locked;
    if not found then
        return false;
    end if;
    previous := bulk;
    -- After a failover or a restore, a job that looks discarded may already have run again. So we stop a retry that was created earlier.
    -- The leader may not have noticed such an event yet. Only then is gaia.may_have_ended true for the largest possible token.
    if bulk.verb = 'retry' and (gaia.may_have_ended(~(1::bigint << 63))
        or exists (select from gaia.timeline where cause in ('failover', 'restore') and noticed_at > bulk.created_at)) then
        update gaia.bulk_action set state = 'stopped', changed_at = now() where id = bulk.id;
        insert into gaia.operator_action (actor, verb, target, target_kind, outcome)
        values ('dispatcher', 'stop bulk action', bulk.id, 'bulk_action',
            'Stopped after a failover or a restore. Its other jobs may have run already.');
        return false;
    elsif bulk.state = 'failed' then
        return false;
    end if;
    with judged as materialized (
        select name, number, gaia.wave_verdict(previous, job) as verdict
        from unnest(previous.wave) with ordinality member (name, number), gaia.job_named(name) job
    )
    select coalesce(array_agg(name order by number) filter (where verdict = 'busy'), '{}'),
        array_agg(name order by number) filter (where verdict = 'failed'), bulk.passed + count(*) filter (where verdict = 'passed')
    into bulk.wave, failed, bulk.passed from judged;
    if failed is not null then
        bulk.failures := bulk.failures + cardinality(failed);
        bulk.failed_job := failed[1];
        bulk.state := case when bulk.continues then 'running' else 'failed' end;
    end if;

    if bulk.state = 'running' and bulk.wave = '{}' then
        -- Choose the size of the next batch. The batches of a retry grow as its jobs pass: 1, 5, 25 and so on.
        room := least(batch_max, bulk.jobs - bulk.changed - bulk.skipped,
            case when bulk.verb = 'retry' then 1 + 4 * case when bulk.continues then bulk.changed else bulk.passed end end);
        compensated := array(select job from gaia.compensated(array(
            select subsystem || '/' || key from gaia.bulk_job where action = bulk.id and bulk.verb = 'retry'
            order by place, subsystem, key limit 4 * batch_max), '{}'));
        for counted in select * from gaia.bulk_job where action = bulk.id order by place, subsystem, key limit 4 * batch_max loop
            exit when cardinality(keys) = room or bulk.changed + bulk.skipped = bulk.jobs;
            select * into stored from gaia.job where subsystem = counted.subsystem and key = counted.key for no key update skip locked;
            if not found then
                select * into stored from gaia.job where subsystem = counted.subsystem and key = counted.key;
                if found then
                    held := held || (stored.subsystem || '/' || stored.group_name);
                    continue;
                end if;
            end if;
            continue when stored.subsystem || '/' || stored.group_name = any (held);
            if coalesce(stored.retried_at, stored.created_at) is distinct from counted.since
                -- The operator has confirmed the end of the wait that we counted, and not of a later sleep or retry.
                or bulk.verb = 'run' and gaia.bulk_place(bulk.verb, stored) <> counted.place
                or gaia.bulk_objection(bulk, stored, compensated) is not null then
                bulk.skipped := bulk.skipped + 1;
            else
                if bulk.verb = 'cancel' and not gaia.cancel_at_once(stored.subsystem, stored.key, bulk.reason, is_decision => true) then
                    held := held || (stored.subsystem || '/' || stored.group_name);
                    continue;
                elsif bulk.verb = 'drop' then
                    perform gaia.drop_jobs(array[stored.subsystem], array[stored.key]);
                elsif bulk.verb = 'run' then
                    perform gaia.run_now(stored.subsystem, stored.key);
                end if;
                bulk.changed := bulk.changed + 1;
                subsystems := subsystems || stored.subsystem;
                keys := keys || stored.key;
                payloads := payloads || gaia.patched(stored.payload, bulk.patch);
            end if;
            delete from gaia.bulk_job
            where action = bulk.id and place = counted.place and subsystem = counted.subsystem and key = counted.key;
            has_advanced := true;
        end loop;
        -- The loop has found no row, so no job is left.
        if not found then
            bulk.state := 'done';
        end if;
        if bulk.verb = 'retry' and keys <> '{}' then
            perform gaia.run_again(subsystems, keys, false, '{}', 'run again by an operator, with the bulk action ' || bulk.id, payloads);
            update gaia.job set sender = bulk.sender
            where bulk.sender is not null and (subsystem, key) in (select * from unnest(subsystems, keys));
            bulk.wave := array(select subsystem || '/' || key from unnest(subsystems, keys) retried (subsystem, key));
            bulk.waves := bulk.waves + 1;
        elsif bulk.changed + bulk.skipped = bulk.jobs then
            bulk.state := 'done';
        end if;
    end if;
    if bulk is not distinct from previous then
        return false;
    end if;
    update gaia.bulk_action
    set state = bulk.state, changed = bulk.changed, skipped = bulk.skipped, passed = bulk.passed, failures = bulk.failures,
        failed_job = bulk.failed_job, waves = bulk.waves, wave = bulk.wave, changed_at = now()
    where id = bulk.id;
    return has_advanced;
exception when lock_not_available then
    return false;
end $$;

-- Ends actions that have waited too long for an operator, and deletes a batch of the gaia.bulk_job rows of one ended action.
-- Returns true if there may be more to delete.
create or replace function gaia.bulk_tidy(the_term bigint) returns boolean
language plpgsql as $$
declare
    rows_max constant integer := 10000;
    ended text;
    batch_end gaia.bulk_job;
begin
    if not exists (select from gaia.leader where term = the_term) then
        return false;
    end if;
    update gaia.bulk_action set state = case state when 'failed' then 'stopped' else 'abandoned' end
    where has_rows and (state in ('counting', 'ready') and changed_at < now() - interval '1 hour'
        or state = 'failed' and changed_at < now() - interval '7 days');
    -- An operator must not continue a failed retry from before a failover or a restore. gaia.bulk_advance stops it, and logs why.
    perform gaia.bulk_advance(id, the_term) from gaia.bulk_action
    where has_rows and state = 'failed'
      and created_at < (select max(noticed_at) from gaia.timeline where cause in ('failover', 'restore'));
    select id into ended from gaia.bulk_action where has_rows and state in ('done', 'stopped', 'abandoned') limit 1;
    if not found then
        return false;
    end if;
    select * into batch_end from gaia.bulk_job where action = ended order by place, subsystem, key offset rows_max - 1 limit 1;
    if found then
        delete from gaia.bulk_job where action = ended and (place, subsystem, key) <= (batch_end.place, batch_end.subsystem, batch_end.key);
    else
        delete from gaia.bulk_job where action = ended;
        delete from gaia.bulk_action where id = ended and state = 'abandoned';
        -- Clear the reason and the patch. They can name a person, and an erasure might not find them here.
        update gaia.bulk_action set has_rows = false, reason = default, patch = null where id = ended;
    end if;
    return true;
end $$;
