-- Bulk actions: retry, cancel or drop the jobs that match a filter, run them before their time, or wake them.
-- letters.functions.sql adds dead letters to a cancel, and takeback.functions.sql takes a cancel back.
--
--   counting ─▶ ready ─▶ running ─▶ done
--       │         │       │ ▲  └──▶ stopped
--       ▼         ▼       ▼ │         ▲
--        abandoned       failed ──────┘
--
-- Counting stores the matches in gaia.bulk_job. The leader deletes each row in the transaction that acts on its job. So an action
-- reaches only the jobs that it has counted, and each at most once. `BulkProgress` decides when the next batch starts, and its size.

-- Lists the subsystems whose queues a bulk action is waiting for. The action can count only jobs that are in the ledger, so workers must
-- first store the messages that were sent before `cutoff`.
create or replace view gaia.unread_queue as
select unnest(unread) as subsystem, cutoff from gaia.bulk_action where has_rows and state = 'counting';

-- Applies a JSON Merge Patch (RFC 7396). `target` can be null. Its members keep their order, and new ones come last.
create or replace function gaia.merge_patch(target json, patch json) returns text
language plpgsql immutable as $$
begin
    if json_typeof(patch) <> 'object' then
        return patch::text;
    end if;
    return (
        select '{' || coalesce(string_agg(
            to_json(key) || ':' || case when change.value is null then own.value::text else gaia.merge_patch(own.value, change.value) end,
            ',' order by own.ordinality, change.ordinality), '') || '}'
        from json_each(case when json_typeof(target) = 'object' then target end) with ordinality own
        full join json_each(patch) with ordinality change using (key)
        where json_typeof(change.value) is distinct from 'null');
end $$;

-- Merges a patch into a payload: {"a":{"b":1,"c":2}} with the patch {"a":{"c":3}} gives {"a":{"b":1,"c":3}}.
-- Returns null if there is no patch, or if PostgreSQL cannot read the payload or the patch.
create or replace function gaia.patched(payload text, patch text) returns text
language plpgsql immutable strict as $$
begin
    return gaia.merge_patch(payload::json, patch::json);
exception when data_exception or program_limit_exceeded then
    return null;
end $$;

-- Whether a JSON patch contains this person's id as a string, either "ID" or "user:ID".
create or replace function gaia.patch_names(patch text, person text) returns boolean
language sql stable as $$
    select strpos(patch, to_json(person)::text) > 0 or strpos(patch, to_json('user:' || person)::text) > 0
$$;

-- Returns why a bulk action must skip a job, or null: 'clean-up', 'dropped', 'unpatchable', 'no-time', 'no-step', its state, or
-- a retry's refusal.
-- `compensated` lists the failed jobs whose on_failure job has begun. The caller gets it from gaia.compensated, once for a whole batch.
create or replace function gaia.bulk_objection(bulk gaia.bulk_action, job gaia.job, is_cleanup boolean, compensated text[]) returns text
language sql stable as $$
    select case
        when bulk.verb = 'cancel' then
            case when job.finished_at is not null and not gaia.has_skipped_step(job) then job.state
                when is_cleanup and not bulk.includes_cleanup then 'clean-up' end
        when bulk.verb = 'drop' then case when job.state <> 'discarded' then job.state when job.is_dropped then 'dropped' end
        when bulk.verb = 'run' then case when not gaia.can_run_now(job) then 'no-time' end
        when bulk.verb = 'wake' then case when not gaia.can_wake_now(job) then 'no-step' end
        when bulk.verb = 'take-back' then gaia.take_back_objection(bulk, job)
        else coalesce(
            (gaia.retry_objection(job, false, compensated)).reason,
            case when bulk.patch is not null and gaia.patched(job.payload, bulk.patch) is null then 'unpatchable' end)
    end
$$;

-- Returns a job's sort key within a bulk action.
-- - Cancel: cancelling one job can let another start. So we take the waiting jobs first, and cancel a group from its last job backwards.
-- - Retry and drop: we sort by the time that a job ended, or by its creation if it has a group. Clean-up jobs come last.
-- - Run: we sort by the time at which a job is due.
-- - Wake and take-back: we sort by creation. The first number is the stage of a take-back.
create or replace function gaia.bulk_place(verb text, job gaia.job, is_cleanup boolean, ordering gaia.job_order) returns bigint[]
language sql stable as $$
    select case
        when verb = 'run' then array[gaia.microseconds(nullif(job.not_before, 'infinity'))]
        when verb in ('wake', 'take-back') then array[0, gaia.microseconds(job.created_at), coalesce(ordering.group_position, 0)]
        when verb <> 'cancel' then array[
            is_cleanup::integer, gaia.microseconds(case when ordering.group_name is null then job.finished_at else job.created_at end),
            coalesce(ordering.group_position, 0)]
        when ordering.group_name is not null then coalesce(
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
        select job.subsystem, job.key, type, state, subject, is_child, coalesce(retried_at, job.created_at) as since,
            gaia.bulk_objection(bulk, job, is_cleanup, compensated) as objection,
            gaia.bulk_place(bulk.verb, job, is_cleanup, ordering) as place
        from unnest(subsystems, keys) given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job,
            gaia.job_family_of(job.subsystem, job.key), gaia.job_order_of(job.subsystem, job.key) ordering
    ), taken as materialized (
        select * from matched where objection is null limit jobs_max - bulk.jobs
    ), stored as (
        insert into gaia.bulk_job select bulk.id, place, subsystem, key, since, is_child from taken on conflict do nothing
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
                where objection is not null and bulk.verb in ('retry', 'take-back') group by 1) named)
    into bulk.jobs, bulk.is_cut, bulk.longer_subjects, bulk.types, bulk.states, bulk.left_alone, bulk.examples;
    if next_cursor is null and not bulk.is_cut and bulk.verb in ('cancel', 'take-back') then
        bulk := gaia.bulk_count_letters(bulk, jobs_max);
    end if;
    if next_cursor is null or bulk.is_cut then
        bulk.state := 'ready';
        if bulk.verb = 'cancel' then
            bulk := gaia.bulk_spare(bulk);
        end if;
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

-- After a failover or a restore, a job that looks discarded may already have run again. So we stop a retry that was created earlier.
-- Returns whether it has stopped the action. The caller must have locked it.
create or replace function gaia.bulk_stop_outdated(bulk gaia.bulk_action) returns boolean
language plpgsql as $$
begin
    -- The leader may not have noticed such an event yet. Only then is gaia.may_have_ended true for the largest possible token.
    if bulk.verb in ('retry', 'take-back') and (gaia.may_have_ended(~(1::bigint << 63))
        or exists (select from gaia.timeline where cause in ('failover', 'restore') and noticed_at > bulk.created_at)) then
        update gaia.bulk_action set state = 'stopped', changed_at = now() where id = bulk.id;
        insert into gaia.operator_action (actor, verb, target, target_kind, outcome)
        values ('dispatcher', 'stop bulk action', bulk.id, 'bulk_action',
            'Stopped after a failover or a restore. Its other jobs may have run already.');
        return true;
    end if;
    return false;
end $$;

-- Retries the locked jobs of a batch. Returns the action with these jobs as its wave. A null in `payloads` keeps the job's payload.
create or replace function gaia.bulk_retry(inout bulk gaia.bulk_action, subsystems text[], keys text[], payloads text[])
language plpgsql as $$
begin
    perform gaia.run_again(subsystems, keys, false, '{}', 'run again by an operator, with the bulk action ' || bulk.id, payloads);
    update gaia.job set sender = bulk.sender
    where bulk.sender is not null and (subsystem, key) in (select * from unnest(subsystems, keys));
    bulk.wave := array(select subsystem || '/' || key from unnest(subsystems, keys) retried (subsystem, key));
    bulk.waves := bulk.waves + 1;
end $$;

-- Acts on the next `batch_size` jobs of an action, and returns the action with its new counts. We leave locked jobs to a later call.
create or replace function gaia.bulk_batch(inout bulk gaia.bulk_action, batch_size integer)
language plpgsql as $$
declare
    -- Some jobs are locked or must be skipped. So we look at more jobs than the largest batch has.
    rows_max constant integer := 2500;
    compensated constant text[] := array(select job from gaia.compensated(array(
        select subsystem || '/' || key from gaia.bulk_job where action = bulk.id and bulk.verb = 'retry'
        order by place, subsystem, key limit rows_max), '{}'));
    counted record;
    stored gaia.job;
    is_busy boolean;
    family gaia.job_family;
    ordering gaia.job_order;
    its_group text;
    subsystems text[] := '{}';
    keys text[] := '{}';
    payloads text[] := '{}';
    -- Groups that have a locked job, as SUBSYSTEM/GROUP. We postpone their other jobs too, to keep each group in order.
    held text[] := '{}';
    -- For each schedule whose ticks must not overlap, the run that this batch retries.
    ticks jsonb := '{}';
    schedule text;
begin
    for counted in select * from gaia.bulk_job where action = bulk.id order by place, subsystem, key limit rows_max loop
        exit when cardinality(keys) = batch_size or bulk.changed + bulk.skipped = bulk.jobs;
        select * into stored from gaia.job where subsystem = counted.subsystem and key = counted.key for no key update skip locked;
        is_busy := false;
        if not found then
            select * into stored from gaia.job where subsystem = counted.subsystem and key = counted.key;
            is_busy := found;
        end if;
        select * into family from gaia.job_family_of(counted.subsystem, counted.key) where not stored.is_plain;
        select * into ordering from gaia.job_order_of(counted.subsystem, counted.key) where not stored.is_plain;
        its_group := ordering.subsystem || '/' || ordering.group_name;
        if is_busy then
            held := held || its_group;
        end if;
        continue when is_busy or its_group = any (held);
        -- A retry takes one tick of such a schedule at a time, and waits while another one runs.
        schedule := case when bulk.verb = 'retry' and stored.finished_at is not null then gaia.exclusive_schedule(family.run) end;
        if schedule is not null then
            perform gaia.hold_schedules(array[family.run]) where not ticks ? schedule;
            if coalesce(ticks ->> schedule <> family.run, gaia.overlapping_job(family.run) is not null) then
                held := held || its_group;
                continue;
            end if;
            ticks := ticks || jsonb_build_object(schedule, family.run);
        end if;
        -- An operator may have published a dead letter again since the count. Its job was sent before the action all the same.
        if not counted.is_dead_letter and coalesce(stored.retried_at, stored.created_at) is distinct from counted.since
            -- The operator has confirmed the end of the wait that we counted, and not of a later sleep or retry.
            or bulk.verb = 'run' and gaia.bulk_place(bulk.verb, stored, family.is_cleanup, ordering) <> counted.place
            or gaia.bulk_objection(bulk, stored, family.is_cleanup, compensated) is not null then
            bulk.skipped := bulk.skipped + 1;
        else
            if bulk.verb = 'cancel' and not (case when counted.follows_caller then gaia.cancel_with_caller(stored, bulk.reason)
                else gaia.bulk_cancel(bulk, counted.subsystem, counted.key) end) then
                held := held || its_group;
                continue;
            elsif bulk.verb = 'drop' then
                perform gaia.drop_jobs(array[stored.subsystem], array[stored.key]);
            elsif bulk.verb = 'run' then
                perform gaia.run_now(stored.subsystem, stored.key);
            elsif bulk.verb = 'wake' then
                perform gaia.wake_now(stored.subsystem, stored.key);
            end if;
            bulk.changed := bulk.changed + 1;
            subsystems := subsystems || stored.subsystem;
            keys := keys || stored.key;
            payloads := payloads || gaia.patched(stored.payload, bulk.patch);
        end if;
        delete from gaia.bulk_job where action = bulk.id and place = counted.place and subsystem = counted.subsystem and key = counted.key;
    end loop;
    -- If the loop has found no row, no job is left.
    if not found then
        bulk.state := 'done';
    elsif bulk.verb = 'retry' and keys <> '{}' then
        bulk := gaia.bulk_retry(bulk, subsystems, keys, payloads);
    elsif bulk.changed + bulk.skipped = bulk.jobs then
        bulk.state := 'done';
    end if;
end $$;

-- Carries out a `BulkProgress.Step`: stores how the jobs of the wave have fared, and works on the next batch unless `batch_size` is null.
-- Returns whether it handled any job. The leader has decided without a lock, so we do nothing if the action has changed since `as_of`.
-- A retry must also lock the dependents that were cancelled because of its jobs. If it cannot get one of those locks in time, we leave
-- the whole step to a later call.
create or replace function gaia.bulk_advance(
    the_id text, the_term bigint, as_of timestamptz, next_state text, busy_jobs text[], passed_count integer, failed_jobs text[],
    batch_size integer) returns boolean
language plpgsql set lock_timeout = '200ms' as $$
declare
    bulk gaia.bulk_action;
    previous gaia.bulk_action;
begin
    select * into previous from gaia.bulk_action
    where id = the_id and state = 'running' and changed_at = as_of and exists (select from gaia.leader where term = the_term)
    for update skip locked;
    if not found then
        return false;
    elsif gaia.bulk_stop_outdated(previous) then
        return false;
    end if;
    bulk := previous;
    bulk.state := next_state;
    bulk.wave := busy_jobs;
    bulk.passed := bulk.passed + passed_count;
    bulk.failures := bulk.failures + cardinality(failed_jobs);
    bulk.failed_job := coalesce(failed_jobs[1], bulk.failed_job);
    if batch_size is not null and bulk.verb = 'take-back' then
        bulk := gaia.take_back_batch(bulk, batch_size);
    elsif batch_size is not null then
        bulk := gaia.bulk_batch(bulk, batch_size);
    end if;
    if bulk is distinct from previous then
        update gaia.bulk_action
        set state = bulk.state, changed = bulk.changed, skipped = bulk.skipped, passed = bulk.passed, failures = bulk.failures,
            failed_job = bulk.failed_job, waves = bulk.waves, wave = bulk.wave, left_alone = bulk.left_alone, examples = bulk.examples,
            changed_at = now()
        where id = bulk.id;
    end if;
    return bulk.changed + bulk.skipped > previous.changed + previous.skipped or bulk.passed > previous.passed + passed_count;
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
    -- An operator must not continue a failed retry from before a failover or a restore.
    perform gaia.bulk_stop_outdated(outdated) from unnest(array(
        select bulk_action from gaia.bulk_action
        where has_rows and state = 'failed'
          and created_at < (select max(noticed_at) from gaia.timeline where cause in ('failover', 'restore'))
        for update skip locked)) outdated;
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
