-- How a handler enqueues jobs, which become the children of its own job.

-- Enqueues `jobs`, a JSON list of gaia.child_document, for the running parent job `the_key`.
-- If `next_key` names a follow-up job, that job waits for them too.
-- A new job without a subject gets its parent's, so that they are erased together. One without a run joins its parent's, unless debounced.
-- The new jobs wait until the parent succeeds or waits in a step. With `is_call`, or if the parent is undoing its steps, they do not.
-- `the_step` names the innermost step in whose body the parent enqueues them, if there is one.
-- Returns
-- - 'enqueued';
-- - 'fenced': the attempt no longer owns its job;
-- - 'absent': there is no job `next`;
-- - 'not-waiting': `next` does not wait for the attempt's job, so nothing keeps it from running before these jobs.
create or replace function gaia.fan_out(
    the_subsystem text, the_key text, the_token bigint, the_traceparent text, jobs jsonb, after jsonb,
    next_subsystem text, next_key text, is_always boolean, is_on_failure boolean default false, is_call boolean default false,
    the_step text default null
) returns text
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    children constant pg_catalog.jsonb := (
        select jsonb_agg(jsonb_build_object(
            'job', split_part(document ->> 'type', '.', 1) || '/' || (document ->> 'key'),
            'always', is_always, 'on_failure', is_on_failure))
        from jsonb_array_elements(jobs) document);
    is_next_waiting boolean;
    parent gaia.job;
begin
    if next_key is not null then
        -- Lock the follow-up job first, so that it cannot start before the new jobs have become its dependencies.
        select waits_for = 'jobs' into is_next_waiting from gaia.job where subsystem = next_subsystem and key = next_key for share;
        if not found then
            return 'absent';
        end if;
    end if;
    select * into parent from gaia.job
    where subsystem = the_subsystem and key = the_key and token = the_token and state = 'running' and gaia.lock_lives(worker, epoch, null);
    if not found then
        return 'fenced';
    end if;
    if next_key is not null and (
        is_next_waiting is not true or not gaia.depends_on(array[next_subsystem], array[next_key], the_subsystem, the_key)) then
        -- `next` does not wait for the parent. That is fine if an earlier attempt has already made `next` wait for the same new jobs.
        return case when gaia.has_dependencies(next_subsystem, next_key, children) then 'enqueued' else 'not-waiting' end;
    end if;
    perform gaia.enqueue_children(parent, the_traceparent, jobs, gaia.checked_upstreams(after), is_call, the_step);
    if next_key is not null and not gaia.add_dependencies(next_subsystem, next_key, children, is_by_parent => true) then
        raise exception '%/% would wait for itself', next_subsystem, next_key using errcode = 'invalid_parameter_value',
            hint = 'jobs that run before it must not wait for it';
    end if;
    return 'enqueued';
end $$;

-- Enqueues the children of a running job. The parameters are those of gaia.fan_out.
create or replace function gaia.enqueue_children(
    parent gaia.job, the_traceparent text, jobs jsonb, after jsonb, is_call boolean, the_step text) returns void
language plpgsql as $$
declare
    inherited pg_catalog.record;
    child pg_catalog.record;
    is_held boolean;
    is_replacement boolean;
    held_subsystems pg_catalog.text[];
    held_keys pg_catalog.text[];
begin
    select run, is_cleanup or is_undoing as is_cleanup, is_undoing into inherited
    from gaia.job_family_of(parent.subsystem, parent.key), gaia.ending_of(parent.subsystem, parent.key);
    is_held := not (is_call or inherited.is_undoing);
    -- `after` can name a child that the handler enqueues later. The child of an earlier job with the parent's key must not stand in for it.
    if after <> '[]' then
        perform gaia.clear_upstream_key(parent, upstream.subsystem, upstream.key)
        from (select * from gaia.upstreams(after) order by subsystem, key) upstream;
    end if;
    -- Enqueue in key order, so that all transactions take their locks in the same order. Jobs with a group keep the order of the list.
    for child in
        select document, split_part(document ->> 'type', '.', 1) as subsystem, document ->> 'key' as key
        from jsonb_array_elements(jobs) with ordinality as entry (document, number)
        order by case when document ? 'group' then number end, subsystem, key
    loop
        is_replacement := false;
        if exists (select from gaia.job where subsystem = child.subsystem and key = child.key) then
            is_replacement := gaia.clear_child_key(parent, child.document, after);
            perform gaia.require_comparable(parent, child.subsystem, child.key, child.document ->> 'sender');
        end if;
        if gaia.enqueue_child(parent, inherited.run, the_traceparent, child.document, after) = 'scheduled' then
            perform gaia.adopt_child(parent, inherited.run, inherited.is_cleanup, child.document, is_call, is_held, the_step);
            if is_held then
                perform gaia.hold_back(child.subsystem, child.key);
                held_subsystems := held_subsystems || child.subsystem;
                held_keys := held_keys || child.key;
            end if;
            if is_replacement then
                perform gaia.job_replaced(child.subsystem, child.key);
            end if;
        elsif the_step is not null then
            perform gaia.plan_in_step(parent, child.subsystem, child.key, the_step);
        end if;
    end loop;
    -- The new children wait until this attempt succeeds or waits in a step. We must not lock the parent, because that would hold up its
    -- end. So the leader attaches it: see watching.functions.sql.
    if held_keys is not null then
        insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, plan_token, acyclic)
        select subsystem, key, parent.subsystem, parent.key, false, parent.token, true
        from unnest(held_subsystems, held_keys) child (subsystem, key)
        on conflict do nothing;
    end if;
end $$;

-- A sender must not learn whether its payload equals that of a job which it cannot read, so we raise unique_violation (23505) for such a
-- key. The parent's own children are exempt, because an earlier attempt may have enqueued them from a worker with another token.
create or replace function gaia.require_comparable(parent gaia.job, the_subsystem text, the_key text, the_sender text) returns void
language plpgsql as $$
begin
    if exists (
        select from gaia.job_by_key(the_subsystem, the_key) stored, gaia.job_family_of(the_subsystem, the_key) family
        where (family.parent_subsystem, family.parent_key) is distinct from (parent.subsystem, parent.key)
          and not gaia.token_can_compare(stored, the_sender) and not gaia.is_free(stored))
    then
        raise exception 'the key ''%'' belongs to another job of the subsystem %', the_key, the_subsystem
            using errcode = 'unique_violation', hint = 'if this is meant to be another job, use a new key';
    end if;
end $$;

-- Enqueues one gaia.child_document, with what it inherits from its parent. Answers and errors are those of gaia.enqueue_after.
create or replace function gaia.enqueue_child(parent gaia.job, parents_run text, the_traceparent text, child jsonb, after jsonb)
returns text
language plpgsql as $$
declare
    options constant pg_catalog.jsonb := gaia.with_expiry(child - '{type,key,payload,sender,after,delay_ms}'::text[], now())
        || jsonb_build_object(
            'subject', coalesce(child ->> 'subject', parent.subject), 'traceparent', the_traceparent,
            'run', coalesce(child ->> 'run', case when not child ? 'debounce_ms' then parents_run end));
    -- A parent with another subject can share this child, also one that stores it just now: see gaia.is_for_same_party.
    answer constant pg_catalog.text := gaia.enqueue_job(
        child ->> 'type', (child ->> 'payload')::jsonb, child ->> 'key', '0', options, sent_payload => child ->> 'payload',
        producer => parent.subsystem || '/' || parent.key, sender => child ->> 'sender', inherits_subject => not child ? 'subject',
        is_attached => true);
begin
    if after <> '[]' then
        perform gaia.apply_upstreams(split_part(child ->> 'type', '.', 1), child ->> 'key', after, child ? 'debounce_ms', answer);
    end if;
    return answer;
end $$;

-- Records the parent of a child that was just stored. is_held: the child will wait for its parent.
create or replace function gaia.adopt_child(
    parent gaia.job, parents_run text, is_parent_cleanup boolean, child jsonb, is_call boolean, is_held boolean, the_step text) returns void
language plpgsql as $$
declare
    the_subsystem constant pg_catalog.text := split_part(child ->> 'type', '.', 1);
    the_key constant pg_catalog.text := child ->> 'key';
begin
    -- The child has a row already if it is in a run, or if its `after` has made it a clean-up job.
    insert into gaia.job_family as family (
        subsystem, key, created_at, parent_subsystem, parent_key, parent_created_at, is_child, is_planned, has_own_subject, planned_in,
        is_cleanup)
    values (
        the_subsystem, the_key, now(), parent.subsystem, parent.key, parent.created_at, is_call, is_held, child ? 'subject',
        case when is_held and the_step is not null then array[the_step] end, is_parent_cleanup and parents_run is null)
    on conflict (key, subsystem) do update
    set parent_subsystem = excluded.parent_subsystem, parent_key = excluded.parent_key, parent_created_at = excluded.parent_created_at,
        is_child = excluded.is_child, is_planned = excluded.is_planned, has_own_subject = excluded.has_own_subject,
        planned_in = excluded.planned_in, has_own_run = family.run is not null and family.run is distinct from parents_run,
        is_cleanup = family.is_cleanup or is_parent_cleanup and family.run is not distinct from parents_run;
end $$;

-- Whether `parent` has planned this job, but not in this step.
create or replace function gaia.is_planned_elsewhere(family gaia.job_family, parent gaia.job, the_step text) returns boolean
language sql immutable as $$
    select family.is_planned and the_step <> all (coalesce(family.planned_in, '{}'))
        and (family.parent_subsystem, family.parent_key, family.parent_created_at) = (parent.subsystem, parent.key, parent.created_at)
$$;

-- A step has enqueued a job that exists. If other code of the parent has enqueued it before, this step relies on it too.
create or replace function gaia.plan_in_step(parent gaia.job, the_subsystem text, the_key text, the_step text) returns void
language plpgsql as $$
begin
    perform from gaia.job
    where subsystem = the_subsystem and key = the_key and gaia.has_never_run(job)
      and (select gaia.is_planned_elsewhere(family, parent, the_step) from gaia.job_family_of(the_subsystem, the_key) family)
    for no key update;
    if found then
        update gaia.job_family family set planned_in = planned_in || the_step
        where subsystem = the_subsystem and key = the_key and gaia.is_planned_elsewhere(family, parent, the_step);
    end if;
end $$;
