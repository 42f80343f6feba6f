-- Calls: a step enqueues a child job and waits for its result.

-- Whether a child job was cancelled only because its caller or its run was. Such a child can run again if another job calls it.
create or replace function gaia.is_orphan(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.job_by_key(the_subsystem, the_key) child
        where case when state = 'cancelled' and (select is_child from gaia.job_family_of(the_subsystem, the_key))
            then gaia.can_restart_unasked(child) end);
end $$;

-- Whether another job still waits for this one with a plain `after`.
create or replace function gaia.has_open_dependents(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.open_dependency
        where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || the_key and not always and plan_token is null);
end $$;

-- Whether a call has created this job, and it can still have an effect. An indeterminate child can, because an operator may let it go on.
create or replace function gaia.is_live_child(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.job_by_key(the_subsystem, the_key) job, gaia.job_family_of(job.subsystem, job.key) family
        where job.state not in ('succeeded', 'discarded', 'cancelled') and family.is_child);
end $$;

-- Whether a called child can still have an effect although no job waits for it any more. An indeterminate caller still waits. A caller
-- whose end is decided waits only for its undos, even if the leader has not withdrawn its other calls yet.
create or replace function gaia.is_abandoned(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return gaia.is_live_child(the_subsystem, the_key)
        and not exists (
            select from gaia.calls_of(the_subsystem, the_key) step, gaia.job_by_key(step.subsystem, step.key) caller
            where step.state in ('waiting', 'again') and caller.state not in ('succeeded', 'discarded', 'cancelled')
              and (starts_with(step.name, 'undo:') or (select ending is null from gaia.job_steps_of(step.subsystem, step.key))))
        and not gaia.has_open_dependents(the_subsystem, the_key);
end $$;

-- The reason with which we cancel the children of a job.
create or replace function gaia.why_stopped(caller gaia.job, summary gaia.job_steps) returns text
language sql stable as $$
    select format('its caller %s/%s %s', caller.subsystem, caller.key, case coalesce(gaia.state_of_end(summary.ends_as), caller.state)
        when 'cancelled' then 'was cancelled'
        when 'discarded' then case gaia.why_ended('discarded', caller.errors || coalesce(summary.ending_error, '[]'))
            when 'deadline' then 'has passed its deadline' else 'has failed' end
        else 'no longer waits for it' end)
$$;

-- Cancels the children that a locked job no longer waits for. We spare children that another job needs too. If a child succeeds after all,
-- we record its result, so that its undo applies. If we cannot know, the call is in doubt.
-- - must_wait: the job must still wait for a child to end.
-- - is_held_up: some children are left, and we have reached none. They are locked, perhaps for a long time. You must then wake the job
--   again, so that the leader tries after a pause.
create or replace function gaia.stop_children(caller gaia.job, summary gaia.job_steps, out must_wait boolean, out is_held_up boolean)
language plpgsql as $$
declare
    -- We cancel at most this many children at a time, so that we do not hold up the leader. We wake the caller again for the others.
    room integer := 50;
    child pg_catalog.record;
    has_progressed boolean := false;
    has_left_some boolean := false;
begin
    must_wait := false;
    for child in
        -- `is_asked`: we can only wait for the child. It runs although it was asked to stop, it is ending, or it needs an operator.
        select name, child_subsystem as subsystem, child_key as key, exists (
            select from gaia.job_by_key(child_subsystem, child_key) job
            where job.state = 'running' and exists (select from gaia.cancellation_by_key(job.subsystem, job.key))
                or (select ending is not null from gaia.job_steps_of(job.subsystem, job.key))
                or job.state = 'indeterminate' and not gaia.has_skipped_step(job)) as is_asked
        from gaia.step where key = caller.key and subsystem = caller.subsystem and is_stopping
    loop
        continue when child.is_asked and must_wait;
        if not child.is_asked and gaia.is_abandoned(child.subsystem, child.key) then
            perform from gaia.job where subsystem = child.subsystem and key = child.key and room > 0 for no key update skip locked;
            room := room - found::integer;
            -- Another job may have called the child just before we locked it, so check again that nobody needs it.
            if not found or not gaia.is_abandoned(child.subsystem, child.key)
                or not gaia.cancel_at_once(child.subsystem, child.key, gaia.why_stopped(caller, summary)) then
                has_left_some := true;
                must_wait := true;
                exit when room = 0;
                continue;
            end if;
            has_progressed := true;
        end if;
        if caller.state not in ('succeeded', 'discarded', 'cancelled') and gaia.is_abandoned(child.subsystem, child.key) then
            -- The child is still stopping. Its end wakes this job again.
            must_wait := true;
            continue;
        end if;
        update gaia.step
        set is_stopping = false, is_in_doubt = coalesce((
            select step.undo is not null and gaia.leaves_doubt(job) from gaia.job_by_key(child.subsystem, child.key) job
            where job.state in ('discarded', 'cancelled') and step.finished_at is null), is_in_doubt)
        where key = caller.key and subsystem = caller.subsystem and name = child.name;
        update gaia.step set state = 'waiting', member_of = null
        where key = caller.key and subsystem = caller.subsystem and name = child.name
          and (state = 'withdrawn' or state = 'skipped' and undo is not null)
          and exists (select from gaia.job_by_key(child.subsystem, child.key) job where job.state = 'succeeded');
        perform gaia.end_waits(caller, summary, child.name) where found;
    end loop;
    if has_left_some and has_progressed then
        perform gaia.wake_later(caller.subsystem, caller.key);
    end if;
    is_held_up := has_left_some and not has_progressed;
end $$;

-- Returns the key of a child whose call gives none. Clients cannot use keys that begin with 'call/' (see JobNames.swift).
create or replace function gaia.default_child_key(caller gaia.job, revisions jsonb, the_name text) returns text
language sql immutable as $$
    select case when octet_length(key) <= 200 then key else 'call/' || left(the_name, 30) || '~' || encode(gaia.text_hash(key), 'hex') end
    from (
        select 'call/' || caller.subsystem || '/' || caller.key || '/' || the_name || gaia.revision_suffix(revisions, the_name)
    ) whole (key)
$$;

-- Returns the key for the child of a call by a locked job. The child must not be one that an earlier job with the caller's key has made.
create or replace function gaia.choose_child_key(caller gaia.job, the_name text, child_subsystem text, given_key text) returns text
language plpgsql as $$
declare
    the_revisions pg_catalog.jsonb;
    the_key pg_catalog.text;
begin
    if given_key is not null then
        perform gaia.clear_upstream_key(caller, child_subsystem, given_key);
        return given_key;
    end if;
    select revisions, gaia.default_child_key(caller, revisions, the_name) into the_revisions, the_key
    from gaia.job_revision_of(caller.subsystem, caller.key);
    if not exists (
        select from gaia.job_by_key(child_subsystem, the_key) child, gaia.job_family_of(child.subsystem, child.key) family
        -- An erased child no longer names its parent, so we go by its age.
        where coalesce(family.parent_created_at <> caller.created_at, child.created_at < caller.created_at)) then
        return the_key;
    end if;
    the_revisions := gaia.with_revision(the_revisions, array[the_name]);
    insert into gaia.job_revision (subsystem, key, revisions) values (caller.subsystem, caller.key, the_revisions)
    on conflict (key, subsystem) do update set revisions = excluded.revisions;
    perform gaia.attach(array[caller.subsystem], array[caller.key]);
    return gaia.default_child_key(caller, the_revisions, the_name);
end $$;

-- Whether a stored job has the type, the subject and the headers that a call asks for.
create or replace function gaia.fits_call(stored gaia.job, caller gaia.job, child jsonb) returns boolean
language sql stable as $$
    select gaia.has_same_envelope(
        stored, child ->> 'type', coalesce(child ->> 'subject', caller.subject), child -> 'headers', not child ? 'subject')
$$;

-- Gives a locked child that is about to run again the sender, the subject and the headers of this call.
create or replace function gaia.correct_child(caller gaia.job, the_subsystem text, the_key text, child jsonb) returns void
language plpgsql as $$
declare
    the_subject constant pg_catalog.text := coalesce(child ->> 'subject', caller.subject);
    locked gaia.job;
begin
    update gaia.job set sender = child ->> 'sender' where subsystem = the_subsystem and key = the_key returning * into locked;
    if gaia.fits_call(locked, caller, child) is not false then
        return;
    end if;
    update gaia.job_family set has_own_subject = child ? 'subject' where key = the_key and subsystem = the_subsystem;
    if gaia.without_erased(locked.type, the_subject, locked.payload) is null then
        perform gaia.erase_job(locked, null);
    else
        update gaia.job set subject = the_subject, headers = nullif(child -> 'headers', '{}')
        where subsystem = the_subsystem and key = the_key;
    end if;
    perform gaia.screen_jobs(array[the_subsystem], array[the_key]);
end $$;

-- Makes a locked, stored job ready for a call. If its run is cancelled, it joins the caller's. It runs again if it was cancelled only with
-- another caller, or if it has failed and `is_again`. With `is_own`, it then gets this call's payload, subject and headers.
create or replace function gaia.revive_child(caller gaia.job, existing gaia.job, child jsonb, is_again boolean, is_own boolean) returns void
language plpgsql as $$
declare
    note constant pg_catalog.text := format('run again with its caller %s/%s', caller.subsystem, caller.key);
    runs_again constant boolean := (is_again or gaia.is_orphan(existing.subsystem, existing.key)) and gaia.can_restart_unasked(existing);
    heir pg_catalog.record;
    moves boolean;
begin
    select * into heir from gaia.run_of_heir(caller);
    -- The run was cancelled with its clean-up, which has stopped an undo. An operator has retried the caller since, so that undo must run.
    -- It leaves the run, which would cancel it again. To retry the whole run is no way out, because that would repeat all its jobs.
    if runs_again and gaia.undo_reason(caller) is not null and gaia.run_cancel_reason(heir.run, true) is not null and exists (
        select from jsonb_array_elements(caller.errors) error
        where error ->> 'kind' = 'retried' and (error ->> 'at')::timestamptz >= existing.finished_at) then
        heir.run := null;
    end if;
    moves := (runs_again or existing.finished_at is null)
        and (select gaia.can_inherit(heir.run, heir.is_cleanup, family) from gaia.job_family_of(existing.subsystem, existing.key) family);
    if moves then
        perform gaia.move_child(existing, heir.run, heir.is_cleanup);
    end if;
    if runs_again and gaia.restart_with_dependents(
        array[existing.subsystem], array[existing.key], true, note, array[case when is_own then child ->> 'payload' end]) > 0 then
        perform gaia.correct_child(caller, existing.subsystem, existing.key, child) where is_own;
    end if;
    -- The child does not enqueue again what it has enqueued before. So the jobs that its former run has cancelled must run again too.
    perform gaia.restart_with_dependents(array_agg(job.subsystem), array_agg(job.key), false, note)
    from gaia.family_of(existing) member, gaia.job_by_key(member.subsystem, member.key) job
    where moves and job.state = 'cancelled' and not (select is_child from gaia.job_family_of(job.subsystem, job.key))
    having count(*) > 0;
end $$;

-- Marks a job as called, so that its completion wakes the caller. If it is completing right now, we wait for that commit. Returns false if
-- there is no such job.
create or replace function gaia.mark_called(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    perform from gaia.job where subsystem = the_subsystem and key = the_key for no key update;
    if not found then
        return false;
    end if;
    update gaia.job_family set is_called = true where key = the_key and subsystem = the_subsystem;
    if not found then
        perform gaia.provide_families(array[the_subsystem], array[the_key]);
        update gaia.job_family set is_called = true where key = the_key and subsystem = the_subsystem;
    end if;
    return true;
end $$;

-- Enqueues the child job of a call, unless it exists. `child` is a gaia.child_document, with an optional key. Returns its subsystem and
-- key, or in `flaw` why we refuse the call. If both `child_key` and `flaw` are null, the attempt no longer owns its job.
-- With `is_again`, an operator has retried the caller, so a child that has failed runs again, with the payload of this call.
create or replace function gaia.start_child(
    caller gaia.job, the_name text, child jsonb, is_again boolean, out child_subsystem text, out child_key text, out flaw text)
language plpgsql as $$
declare
    depth_max constant integer := (gaia.step_limits()).call_depth;
    callers pg_catalog.record;
    child_group pg_catalog.text;
    existing gaia.job;
    is_own boolean := false;
    cycle_flaw pg_catalog.text;
    hint pg_catalog.text;
begin
    child_subsystem := split_part(child ->> 'type', '.', 1);
    child_key := gaia.choose_child_key(caller, the_name, child_subsystem, child ->> 'key');
    -- The leader may be cancelling this child right now, because another of its callers has stopped. The lock waits for that to finish.
    select * into existing from gaia.job where subsystem = child_subsystem and key = child_key for no key update;
    -- Find the group that the child would run in. An existing child keeps its own group, whatever this call asks for.
    child_group := case when not found then child ->> 'group'
        when existing.state <> 'succeeded' then (select group_name from gaia.job_order_of(child_subsystem, child_key)) end;
    -- Collect the chain of callers: this job, the jobs that have called it and wait for it, their callers, and so on. A caller that
    -- stops its child still waits for it, and so for the calls of that child's undos.
    with recursive chain (subsystem, key, depth) as (
        select caller.subsystem, caller.key, 1
        union
        select step.subsystem, step.key, depth + 1 from chain, gaia.calls_of(chain.subsystem, chain.key) step
        where (step.state = 'waiting' or step.is_stopping and gaia.is_unfinished(step.subsystem, step.key)) and depth <= depth_max
    )
    select max(depth) as depth,
        bool_or((subsystem, key) = (child_subsystem, child_key)
            or gaia.depends_on(array[child_subsystem], array[child_key], subsystem, key)) as is_cycle,
        bool_or(subsystem = child_subsystem and child_group is not null
            and child_group = (select group_name from gaia.job_order_of(link.subsystem, link.key))) as shares_group
    into callers
    from (select * from chain limit 10000) link;
    cycle_flaw := format('%s/%s is this job or waits for it; call a job with another key', child_subsystem, child_key);
    flaw := case
        when callers.is_cycle then cycle_flaw
        when child ->> 'type' = caller.type and (child ->> 'payload')::jsonb = gaia.readable_json(caller.payload)::jsonb
            then 'the job calls itself, with the same type and payload, so it would never end; call another job, or use a loop of steps'
        when child ? 'debounce_ms' then 'a called job cannot be debounced, because it belongs to its caller; enqueue it instead'
        when callers.shares_group then 'the child is in the group of a job that waits for it, so it could never start; use another group'
        when callers.depth > depth_max then format('calls are nested more than %s deep; enqueue the next job instead', depth_max) end;
    if flaw is not null then
        return;
    end if;
    if existing.key is not null then
        -- A retried caller can correct the child that this step has called before, but not while another job needs the child as it is.
        is_own := is_again and existing.type = child ->> 'type' and (
            select is_child from gaia.job_family_of(existing.subsystem, existing.key)
        ) and exists (
            select from gaia.calls_of(existing.subsystem, existing.key) step
            where (step.subsystem, step.key, step.name) = (caller.subsystem, caller.key, the_name)
        ) and (existing.state = 'succeeded' or not exists (
            select from gaia.calls_of(existing.subsystem, existing.key) step
            where step.state in ('waiting', 'again') and (step.subsystem, step.key) <> (caller.subsystem, caller.key)
              and gaia.is_unfinished(step.subsystem, step.key)));
        if is_own then
            perform gaia.check_payload_size((child ->> 'payload')::jsonb);
        end if;
        perform gaia.revive_child(caller, existing, child, is_again, is_own);
        -- A child that does not run again keeps its subject and headers. If this call names others, gaia.fan_out refuses it.
        is_own := is_own and exists (
            select from gaia.job_by_key(existing.subsystem, existing.key) revived where gaia.fits_call(revived, caller, child));
    end if;
    child := coalesce((
        select jsonb_build_object('priority', priority) from gaia.job_order_of(caller.subsystem, caller.key)
        where case when priority <> 0 then gaia.is_fair(child_subsystem) end), '{}') || child;
    -- If the caller was retried and its child exists, do not enqueue the child again. A changed payload would be refused as a conflict.
    if not is_own then
        if gaia.fan_out(
            caller.subsystem, caller.key, caller.token, caller.traceparent,
            jsonb_build_array(child || jsonb_build_object('key', child_key)), '[]', null, null, false, is_call => true) = 'fenced' then
            child_key := null;
            return;
        end if;
    end if;
    if not gaia.mark_called(child_subsystem, child_key) then
        -- Retention has just deleted an old job with the child's key. Start over, to enqueue a new child.
        select * into child_subsystem, child_key, flaw from gaia.start_child(caller, the_name, child, is_again);
        return;
    elsif (select steps > 0 from gaia.job_steps_of(child_subsystem, child_key)) then
        -- The child has steps, so it may be calling this job. Two concurrent calls could each miss that cycle, so we take a global lock.
        perform pg_advisory_xact_lock(1195460935, 0);
        if gaia.depends_on(array[child_subsystem], array[child_key], caller.subsystem, caller.key) then
            flaw := cycle_flaw;
            return;
        end if;
    end if;
    -- A clean-up job that waits for the caller must also wait for the child. So we record the call as a dependency, which it can follow.
    insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, is_call, state, progress, acyclic)
    values (caller.subsystem, caller.key, child_subsystem, child_key, false, true, 'closed', 'ignored', true)
    on conflict on constraint dependency_pkey do update set is_detached = false where dependency.is_detached;
exception when data_exception or unique_violation then
    get stacked diagnostics flaw = message_text, hint = pg_exception_hint;
    flaw := concat_ws('; ', flaw, nullif(hint, ''));
end $$;
