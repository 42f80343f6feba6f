-- When a handler can use the key of a stored job for a new child. See "Using a key again" in docs/how-to/workflows.md.
--
-- For example, shop/import enqueues shop/import/report, and retention deletes the parent first. A new job with the key 'import' then
-- enqueues 'import/report' too. That is no repeat, so the new child replaces the old one.

-- Whether `parent` finds a job that an earlier job with its key has made, under a key that contains the parent's own as a word.
-- Any other key, such as 'rates-2026', names the same work whoever sends it.
create or replace function gaia.is_left_over(stored gaia.job_family, parent gaia.job) returns boolean
language sql immutable as $$
    select case when (stored.parent_subsystem, stored.parent_key) = (parent.subsystem, parent.key)
        and stored.parent_created_at <> parent.created_at
        then stored.key ~ ('(^|[^[:alnum:]])' || regexp_replace(parent.key, '([^[:alnum:]])', '\\\1', 'g') || '($|[^[:alnum:]])')
        else false end
$$;

-- Deletes the job with this key if it is left over. Raises unique_violation (23505) if we cannot delete it yet.
create or replace function gaia.delete_left_over(parent gaia.job, the_subsystem text, the_key text) returns void
language plpgsql as $$
declare
    locked gaia.job;
begin
    select * into locked from gaia.job
    where subsystem = the_subsystem and key = the_key
      and (select gaia.is_left_over(family, parent) from gaia.job_family_of(the_subsystem, the_key) family)
    for no key update;
    if not found then
        return;
    -- Its parent can have changed while we waited for the lock.
    elsif not (select gaia.is_left_over(family, parent) from gaia.job_family_of(the_subsystem, the_key) family) then
        return;
    elsif locked.state not in ('succeeded', 'cancelled') and not locked.is_dropped
        or (select is_needed or is_key_needed from gaia.need_for(the_subsystem, the_key)) then
        raise exception 'the key ''%'' belongs to a child of an earlier job with the key ''%'', and that child %', the_key, parent.key,
            case when locked.finished_at is null then 'has not ended'
                when locked.state in ('succeeded', 'cancelled') or locked.is_dropped then 'is still needed' else 'needs a decision' end
            using errcode = 'unique_violation', hint = 'send this job with another key, or retry it later; see: '
                || gaia.shell_command('gaia job explain %s', the_subsystem || '/' || the_key);
    end if;
    perform gaia.delete_jobs(the_subsystem, array[the_key]);
end $$;

-- Whether a job that a parent has enqueued has never run, and is withdrawn or is from before `parent` was retried.
create or replace function gaia.is_from_old_plan(stored gaia.job, parent gaia.job) returns boolean
language plpgsql stable as $$
begin
    return (
        select is_planned and gaia.has_never_run(stored) and (gaia.why_ended(stored.state, stored.errors) = 'withdrawn'
            or stored.created_at < parent.retried_at and parent_created_at = parent.created_at)
        from gaia.job_family_of(stored.subsystem, stored.key)) is true;
end $$;

-- Gives a locked child that has never run the payload, sender, headers and subject of `child`, without the people who are erased.
create or replace function gaia.rewrite_child(locked gaia.job, parent gaia.job, child jsonb) returns void
language plpgsql as $$
declare
    the_subject constant pg_catalog.text := coalesce(child ->> 'subject', parent.subject);
    rest constant pg_catalog.text := gaia.without_erased(locked.type, the_subject, child ->> 'payload');
begin
    update gaia.job
    set payload = rest, payload_hash = null, sender = child ->> 'sender', headers = child -> 'headers', subject = the_subject
    where subsystem = locked.subsystem and key = locked.key and rest is not null;
    update gaia.job_family set has_own_subject = child ? 'subject' where key = locked.key and subsystem = locked.subsystem;
    if rest is distinct from child ->> 'payload' then
        perform gaia.erase_job(locked, rest);
    end if;
    perform gaia.screen_jobs(array[locked.subsystem], array[locked.key]);
end $$;

-- Prepares the ledger for a child that the running job `parent` enqueues under a key that is taken. `child` and `after` are as in
-- gaia.fan_out. Returns true if we have deleted a job that a correction has made obsolete. The caller must then recall its dependents.
create or replace function gaia.make_room(parent gaia.job, child jsonb, after jsonb) returns boolean
language plpgsql as $$
declare
    the_subsystem constant pg_catalog.text := split_part(child ->> 'type', '.', 1);
    the_key constant pg_catalog.text := child ->> 'key';
    locked gaia.job;
    family gaia.job_family;
    is_outdated boolean;
    is_same boolean;
begin
    perform gaia.delete_left_over(parent, the_subsystem, the_key);
    select * into locked from gaia.job
    where subsystem = the_subsystem and key = the_key and gaia.is_from_old_plan(job, parent) for no key update;
    -- We ask again, because its family can have changed while we waited for the lock.
    if not found or not gaia.is_from_old_plan(locked, parent) then
        return false;
    end if;
    select * into family from gaia.job_family_of(the_subsystem, the_key);
    is_outdated := (family.parent_subsystem, family.parent_key) = (parent.subsystem, parent.key)
        and not locked.erased and not locked.details_removed;
    is_same := case when is_outdated then gaia.is_same_json(locked.payload, child ->> 'payload') and gaia.has_same_envelope(
        locked, child ->> 'type', coalesce(child ->> 'subject', parent.subject), child -> 'headers', not child ? 'subject') end;
    -- If a person has cancelled the child, that decision stands for the same job, but not for one with another payload.
    if gaia.why_ended(locked.state, locked.errors) = 'withdrawn' or is_outdated and not is_same and gaia.is_given_up(locked) then
        -- The job has done nothing. Its signals and waiters stay, because they were sent to its key.
        delete from gaia.job where subsystem = the_subsystem and key = the_key;
        delete from gaia.scheduled_job where subsystem = the_subsystem and key = the_key;
        delete from gaia.cancellation where subsystem = the_subsystem and key = the_key;
        delete from gaia.unpublished where subsystem = the_subsystem and key = the_key;
        perform gaia.settle(the_subsystem, array[key], array[taken_at], true) from gaia.backlog_by_key(the_subsystem, the_key);
        return true;
    elsif is_outdated and family.is_cleanup and locked.waits_for = 'jobs' and locked.type = child ->> 'type' then
        -- The correction has kept this clean-up job, because a part of the old plan has run. It now cleans up after both plans.
        if not is_same then
            perform gaia.rewrite_child(locked, parent, child);
        end if;
        perform gaia.add_dependencies(the_subsystem, the_key, after);
    end if;
    return false;
end $$;
