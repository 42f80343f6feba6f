-- Taking back a bulk cancel: the bulk action 'take-back' lifts the requests of that cancel, and runs its jobs again.
--
-- A job can depend on another that the same cancel has reached, as its caller or its upstream job. So each job passes these stages, which
-- are the first number of its place in gaia.bulk_job:
--
--   0 counted   We lift the requests of all jobs before we retry any.
--   1 stopping  Its worker may have seen the request, or it winds down. Unless we can stop that, we wait until it has ended.
--   2 ended     We retry it, unless its group has a job that is still stopping.
--   3 refused   The retry was refused, perhaps only because another job was not back yet. We try once more, when all others are.

-- Returns why a job must stay as the cancel has left it, or null: 'decided' (somebody else has cancelled it too), 'undone', the state in
-- which it has ended after all, or a retry's refusal. We check the refusals that depend on other jobs only when we retry it.
create or replace function gaia.take_back_objection(bulk gaia.bulk_action, job gaia.job) returns text
language sql stable as $$
    select case
        when job.finished_at is not null and job.state <> 'cancelled' then job.state
        when exists (
            select from gaia.cancellation_by_key(job.subsystem, job.key)
            where has_others or is_decision and bulk_action is distinct from bulk.takes_back) then 'decided'
        when gaia.has_undone(job) then 'undone'
        when job.finished_at is null then null
        when gaia.may_have_run(job) then 'may-have-run'
        else nullif((gaia.own_objection(job, true, '{}', null)).reason, 'child') end
$$;

-- Removes a job from a take-back, and returns the action with its new counts. With a `reason`, the job stays cancelled, and we list it.
create or replace function gaia.take_back_done(inout bulk gaia.bulk_action, counted gaia.bulk_job, reason text)
language plpgsql as $$
begin
    delete from gaia.bulk_job where action = bulk.id and place = counted.place and subsystem = counted.subsystem and key = counted.key;
    if reason is null then
        bulk.changed := bulk.changed + 1;
        return;
    end if;
    bulk.skipped := bulk.skipped + 1;
    bulk.left_alone := gaia.add_counts(bulk.left_alone, jsonb_build_object(reason, 1));
    bulk.examples := bulk.examples || jsonb_build_object(reason, jsonb_path_query_array(
        coalesce(bulk.examples -> reason, '[]') || to_jsonb(counted.subsystem || '/' || counted.key), '$[0 to 4]'));
    -- The decision stands, so that no retry of a run or a filter runs the job.
    insert into gaia.cancellation (subsystem, key, reason, ended_job, bulk_action)
    select subsystem, key, 'cancelled by an operator', true, bulk.takes_back
    from gaia.job_by_key(counted.subsystem, counted.key), gaia.step_summary(counted.subsystem, counted.key)
    where state = 'cancelled' or ends_as is not null
    on conflict on constraint cancellation_pkey do update set is_decision = true;
end $$;

-- Moves a job of a take-back to another stage. `passed` counts these moves, so that the leader sees the progress.
create or replace function gaia.take_back_move(inout bulk gaia.bulk_action, counted gaia.bulk_job, stage integer)
language plpgsql as $$
begin
    update gaia.bulk_job set place[1] = stage
    where action = bulk.id and place = counted.place and subsystem = counted.subsystem and key = counted.key;
    bulk.passed := bulk.passed + 1;
end $$;

-- Stage 0 for one job. A request that has not taken effect is deleted. One that has is no longer a decision, so that a retry passes it.
create or replace function gaia.take_back_request(inout bulk gaia.bulk_action, counted gaia.bulk_job)
language plpgsql as $$
declare
    locked gaia.job;
    objection text;
begin
    select * into locked from gaia.job where subsystem = counted.subsystem and key = counted.key for no key update;
    perform from gaia.cancellation where subsystem = counted.subsystem and key = counted.key for update;
    if locked.key is null then
        delete from gaia.cancellation
        where subsystem = counted.subsystem and key = counted.key and bulk_action = bulk.takes_back and not has_others;
        bulk := gaia.take_back_done(bulk, counted, case when not found then 'decided' end);
        return;
    end if;
    objection := gaia.take_back_objection(bulk, locked);
    if objection is not null then
        bulk := gaia.take_back_done(bulk, counted, objection);
        return;
    elsif locked.finished_at is null and (select ends_as is null from gaia.step_summary(locked.subsystem, locked.key)) then
        delete from gaia.cancellation where subsystem = counted.subsystem and key = counted.key;
        -- A caller that stops this job has relied on that request. It must ask again, or it would wait for a job that goes on.
        perform gaia.wake_stopping_callers(counted.subsystem, counted.key);
    else
        update gaia.cancellation set is_decision = false where subsystem = counted.subsystem and key = counted.key;
    end if;
    bulk := gaia.take_back_move(bulk, counted, case when locked.finished_at is null then 1 else 2 end);
end $$;

-- Whether a job of a take-back may still end as cancelled, because it winds down, or the attempt that was asked to stop still runs.
create or replace function gaia.is_stopping(job gaia.job, lifted_at timestamptz) returns boolean
language sql stable as $$
    select job.finished_at is null and (job.state = 'running' and job.claimed_at <= lifted_at
        or (select ends_as is not null from gaia.step_summary(job.subsystem, job.key)))
$$;

-- Ends a job that was to wind down without its undos, and so the children that wind down with it. Returns them as SUBSYSTEM/KEY, each
-- caller before its children. Raises TB001 if that is not safe for one of them.
create or replace function gaia.end_without_undos(bulk gaia.bulk_action, the_subsystem text, the_key text) returns text[]
language plpgsql as $$
declare
    locked gaia.job;
    child record;
    ended text[] := array[the_subsystem || '/' || the_key];
begin
    select * into locked from gaia.job
    where subsystem = the_subsystem and key = the_key and finished_at is null and state <> 'running' for no key update skip locked;
    if not found or not gaia.can_spare_undos(locked) or gaia.take_back_objection(bulk, locked) is not null then
        raise sqlstate 'TB001';
    end if;
    for child in select * from gaia.cancel_without_undos(locked) loop
        continue when not gaia.is_unfinished(child.subsystem, child.key);
        if child.has_lost then
            -- Another branch was chosen, so this child must stop even if its caller goes on.
            raise sqlstate 'TB001';
        elsif (select ends_as = 'cancelled' from gaia.step_summary(child.subsystem, child.key)) then
            ended := ended || gaia.end_without_undos(bulk, child.subsystem, child.key);
        elsif exists (select from gaia.cancellation_by_key(child.subsystem, child.key)) then
            -- Its worker may have seen the request, so we wait until its attempt has ended.
            raise sqlstate 'TB001';
        end if;
    end loop;
    return ended;
end $$;

-- Lets a job go on that was to wind down, if no replay has begun for it or its children. We end them without their undos, and retry them.
-- A child must not wait for its caller to call it again: if the caller were cancelled before that, nobody would undo the child's steps.
-- If a retry is refused, we change nothing, because the undos must then run.
create or replace function gaia.take_back_ending(bulk gaia.bulk_action, counted gaia.bulk_job) returns void
language plpgsql as $$
declare
    job_name text;
    ended gaia.job;
begin
    foreach job_name in array gaia.end_without_undos(bulk, counted.subsystem, counted.key) loop
        select * into ended from gaia.job_named(job_name);
        perform gaia.run_again(
            array[ended.subsystem], array[ended.key], false, '{}', 'its cancel was taken back, with the bulk action ' || bulk.id);
        if not gaia.is_unfinished(ended.subsystem, ended.key) then
            raise sqlstate 'TB001';
        end if;
    end loop;
-- This error rolls back the ends that we have stored.
exception when sqlstate 'TB001' then
    return;
end $$;

-- Stages 2 and 3 for a batch of jobs. Returns the action with its new counts.
create or replace function gaia.take_back_jobs(inout bulk gaia.bulk_action, batch gaia.bulk_job[])
language plpgsql as $$
declare
    counted gaia.bulk_job;
    stored gaia.job;
    objection text;
    cancelled gaia.bulk_job[] := '{}';
begin
    perform gaia.lock_for_retry(array_agg(subsystem), array_agg(key)) from unnest(batch);
    foreach counted in array batch loop
        select * into stored from gaia.job where subsystem = counted.subsystem and key = counted.key;
        objection := case when not found then 'deleted'
            -- The job has gone on in spite of the request, or has come back with its upstream job.
            when stored.finished_at is null or stored.state = 'succeeded' then null
            else gaia.take_back_objection(bulk, stored) end;
        if objection is null and stored.state = 'cancelled' then
            cancelled := cancelled || counted;
        else
            bulk := gaia.take_back_done(bulk, counted, objection);
        end if;
    end loop;
    perform gaia.run_again(array_agg(subsystem), array_agg(key), false, '{}', 'its cancel was taken back, with the bulk action ' || bulk.id)
    from unnest(cancelled);
    foreach counted in array cancelled loop
        select * into stored from gaia.job where subsystem = counted.subsystem and key = counted.key;
        if stored.state <> 'cancelled' then
            bulk := gaia.take_back_done(bulk, counted, null);
        elsif counted.place[1] = 2 then
            bulk := gaia.take_back_move(bulk, counted, 3);
        else
            bulk := gaia.take_back_done(bulk, counted, coalesce((gaia.retry_objection(stored, false)).reason, 'cancelled'));
        end if;
    end loop;
end $$;

-- Works on the next jobs of a take-back, and returns the action with its new counts.
create or replace function gaia.take_back_batch(inout bulk gaia.bulk_action, batch_size integer)
language plpgsql as $$
declare
    counted gaia.bulk_job;
    batch gaia.bulk_job[];
    -- Groups that have a job that is still stopping, as SUBSYSTEM/GROUP. Their other jobs wait for it, to keep each group in order.
    held text[];
begin
    for counted in
        select * from (select * from gaia.bulk_job where action = bulk.id and place < '{1}' order by place, subsystem, key limit batch_size)
            first_jobs order by subsystem, key
    loop
        -- From here on, `since` is when we lifted the request.
        update gaia.bulk_job set since = clock_timestamp()
        where action = bulk.id and place = counted.place and subsystem = counted.subsystem and key = counted.key;
        bulk := gaia.take_back_request(bulk, counted);
    end loop;
    if found then
        return;
    end if;
    for counted in
        select entry.* from gaia.bulk_job entry, gaia.job_by_key(entry.subsystem, entry.key) job, gaia.step_summary(job.subsystem, job.key)
        where action = bulk.id and place >= '{1}' and place < '{2}' and ends_as = 'cancelled' and job.state <> 'running'
        order by place limit batch_size
    loop
        perform gaia.take_back_ending(bulk, counted);
    end loop;
    for counted in
        select * from gaia.bulk_job entry where action = bulk.id and place >= '{1}' and place < '{2}'
          and not exists (select from gaia.job_by_key(entry.subsystem, entry.key) job where gaia.is_stopping(job, entry.since))
        limit batch_size
    loop
        bulk := gaia.take_back_move(bulk, counted, 2);
    end loop;
    held := array(
        select distinct entry.subsystem || '/' || group_name from gaia.bulk_job entry, gaia.job_order_of(entry.subsystem, entry.key)
        where action = bulk.id and place >= '{1}' and place < '{2}' and group_name is not null);
    batch := array(
        select entry from gaia.bulk_job entry
        where action = bulk.id and place >= '{2}'
          and (place < '{3}' or not exists (select from gaia.bulk_job where action = bulk.id and place < '{3}'))
          and not exists (select from gaia.job_order_of(entry.subsystem, entry.key) where subsystem || '/' || group_name = any (held))
        order by place, subsystem, key limit batch_size);
    if batch <> '{}' then
        bulk := gaia.take_back_jobs(bulk, batch);
    end if;
    if not exists (select from gaia.bulk_job where action = bulk.id) then
        bulk.state := 'done';
    end if;
end $$;
