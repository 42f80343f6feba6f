-- How the leader releases, blocks and cancels the jobs that wait for other jobs. See dependencies.functions.sql.
--
-- gaia.judge compares one dependency with the ledger. It looks only at the upstream job and at that job's own dependencies. So a
-- change travels down a workflow one job at a time, through gaia.wake. The leader also reviews all open dependencies periodically
-- (`SQL.dependencyReview`), which finds what gaia.wake has missed.
--
-- gaia.judge is in verdicts.functions.sql. watching.functions.sql says how we hear of an upstream job's end.

-- Asks the leader to check the jobs that wait for this job, and returns whether there are any. We queue at most 1,000. The leader's
-- periodic review of all dependencies finds the rest.
create or replace function gaia.wake_dependents(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select subsystem, key, upstream_subsystem, upstream_key from gaia.dependencies_on(the_subsystem || '/' || the_key)
    where progress <> 'done' limit 1000;
    return found;
end $$;

-- Asks the leader to check one job's dependencies on the given upstream jobs. We queue at most 1,000 of them.
create or replace function gaia.wake_dependencies(the_subsystem text, the_key text, subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select the_subsystem, the_key, * from unnest(subsystems[:1000], keys[:1000]);
end $$;

-- Asks the leader to check a job's dependents and its own dependencies. We call it when the job has ended or is retried.
create or replace function gaia.wake_workflow(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    perform gaia.wake_dependents(the_subsystem, the_key);
    perform gaia.wake_dependencies(the_subsystem, the_key, array_agg(upstream_subsystem), array_agg(upstream_key))
    from (select * from gaia.pending_dependencies_of(the_subsystem || '/' || the_key) limit 1000) pending
    having count(*) > 0;
end $$;

-- A dead-lettered job blocks the jobs that wait for it. So when a dead letter is added, changed or removed, the leader must check them.
create or replace function gaia.dead_letter_changed() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
begin
    perform gaia.wake_workflow(coalesce(new.subsystem, old.subsystem), coalesce(new.key, old.key));
    return null;
end $$;
create or replace trigger dead_letter_changed after insert or update or delete on gaia.dead_letter
for each row execute function gaia.dead_letter_changed();

-- Confirms that nothing upstream of a job's `always` dependencies runs or can run. The stored progress can be stale if an operator has just
-- retried an earlier job. So we judge all upstream dependencies that are not 'done' again, in one snapshot. If some are stale, we ask the
-- leader to update them and return false. We also give up and return false when we have read `rows_max` dependencies.
create or replace function gaia.is_all_stopped(the_subsystem text, the_key text, rows_max integer) returns boolean
language plpgsql as $$
declare
    visited bigint;
    outdated bigint;
begin
    with recursive direct as (
        select dependency from gaia.pending_dependencies_of(the_subsystem || '/' || the_key) dependency where always
    ), earlier (job) as (
        select (dependency).upstream_subsystem || '/' || (dependency).upstream_key from direct
        union
        select upstream_subsystem || '/' || upstream_key from earlier, gaia.pending_dependencies_of(earlier.job)
    ), part as materialized (
        select dependency from direct
        union all
        select dependency from earlier, gaia.pending_dependencies_of(earlier.job) dependency
        limit rows_max
    ), woken as (
        insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
        select (dependency).subsystem, (dependency).key, (dependency).upstream_subsystem, (dependency).upstream_key
        from part, gaia.judge(dependency) judged
        where judged.progress = 'busy' or (dependency).state = 'blocked' and judged.verdict in ('waiting', 'met')
        limit 1000
        returning 1
    )
    select (select count(*) from part), (select count(*) from woken) into visited, outdated;
    return outdated = 0 and visited is distinct from rows_max;
end $$;

-- Call this for a locked job whose dependencies are all met. We make the job due, or cancel it if it runs only on failure and nothing
-- has failed. Returns false if the job must keep waiting.
create or replace function gaia.end_wait(the_subsystem text, the_key text, rows_max integer) returns boolean
language plpgsql as $$
declare
    the_job constant text := the_subsystem || '/' || the_key;
begin
    if exists (select from gaia.pending_dependencies_of(the_job) where always) then
        if not gaia.is_all_stopped(the_subsystem, the_key, rows_max) then
            return false;
        end if;
    end if;
    if exists (select from gaia.dependency where subsystem || '/' || key = the_job and on_failure) then
        if not exists (
            select from gaia.pending_dependencies_of(the_job) where on_failure and (
                select job.state = 'succeeded' or gaia.is_not_needed(job.state, job.errors)
                from gaia.job_by_key(upstream_subsystem, upstream_key) job) is not true) then
            return gaia.cancel_at_once(the_subsystem, the_key, 'it runs only on failure, and nothing has failed', 'not-needed');
        end if;
    end if;
    perform gaia.make_due(subsystem, key, greatest(now(), due_at)) from gaia.job where subsystem = the_subsystem and key = the_key;
    return true;
end $$;

-- Updates a job's dependencies on the given upstream jobs, and then releases, blocks or cancels the job. Returns whether anything changed.
-- We skip a job that another transaction has locked. `rows_max` limits how many dependencies we search upstream of a clean-up job.
create or replace function gaia.settle_dependencies(the_subsystem text, the_key text, subsystems text[], keys text[], rows_max integer)
returns boolean
language plpgsql as $$
declare
    locked record;
    edge record;
    is_absent boolean;
    is_waiting boolean;
    was_blocked boolean;
    old_progress text;
    blocker text;
    has_changed boolean := false;
begin
    -- A row of gaia.wake that names a job as its own upstream job comes from gaia.ask_to_watch.
    if the_key = any (keys) and the_subsystem = any (subsystems) then
        perform gaia.watch_job(the_subsystem, the_key);
        if the_key = all (keys) and the_subsystem = all (subsystems) then
            return false;
        end if;
    end if;
    select type, waits_for into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
    is_absent := not found;
    if is_absent and exists (select from gaia.job where subsystem = the_subsystem and key = the_key) then
        return false;
    end if;
    is_waiting := locked.waits_for is not distinct from 'jobs';
    was_blocked := gaia.is_blocked(the_subsystem, the_key);
    old_progress := gaia.progress_of(the_subsystem, the_key);

    -- Check each dependency. We take those that cancel the job first, because the others then no longer matter.
    for edge in
        select given.*, judged.*, given.subsystem || '/' || given.key as upstream
        from (select distinct * from unnest(subsystems, keys)) as given (subsystem, key), lateral (
            select dependency.ctid as row_id, dependency.state as old_state, dependency.progress as old_progress, plan_token,
                always, judge.*
            from gaia.dependency, gaia.judge(dependency)
            where (subsystem, key, upstream_subsystem, upstream_key) = (the_subsystem, the_key, given.subsystem, given.key)
            offset 0) judged
        -- If the job was not in the ledger, we hold no lock on it. Another transaction can store it at any time, with new dependencies that
        -- we must not change. So we select nothing if the job exists by now, and below we update only the rows read here, by `row_id`.
        where not (is_absent and exists (select from gaia.job where subsystem = the_subsystem and key = the_key))
        order by verdict not in ('cancelled', 'dropped', 'absent'), verdict <> 'not-needed', given.subsystem, given.key
    loop
        if edge.verdict in ('cancelled', 'not-needed', 'dropped', 'absent') then
            -- An operator may be retrying the upstream job right now. Lock that job, so the retry either prevents our cancel or sees it.
            perform from gaia.job where subsystem = edge.subsystem and key = edge.key and finished_at is not null for share skip locked;
            if not found and exists (select from gaia.job where subsystem = edge.subsystem and key = edge.key) then
                return has_changed;
            end if;
            return gaia.cancel_at_once(the_subsystem, the_key, format('it waited for %s, which %s', edge.upstream, case edge.verdict
                when 'cancelled' then 'was cancelled' when 'not-needed' then 'was not needed' when 'dropped' then 'failed and was dropped'
                else 'did not arrive within a week' end), case edge.verdict when 'not-needed' then edge.verdict else 'cancelled' end);
        end if;
        if edge.has_ignored and edge.progress = 'busy' then
            -- The upstream job's own dependencies are 'ignored', but this job needs their progress. So the leader must track them again.
            with resumed as (
                update gaia.dependency set progress = 'busy'
                where ctid = any (array(
                    select ctid from gaia.dependency where subsystem || '/' || key = edge.upstream and progress = 'ignored'
                    limit 1000 for update skip locked))
                returning subsystem, key, upstream_subsystem, upstream_key
            )
            insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key) select * from resumed;
            has_changed := has_changed or found;
        end if;
        if edge.verdict = 'met' and edge.plan_token is not null then
            delete from gaia.dependency where ctid = edge.row_id;
            has_changed := true;
            continue;
        end if;
        continue when (edge.verdict, edge.progress) = (edge.old_state, edge.old_progress);
        if edge.verdict = 'closed' and edge.old_state <> 'closed' and not edge.always and edge.plan_token is null then
            -- If the upstream job is locked, the dependency stays open, so that the leader's periodic review comes back to it.
            continue when not gaia.release_job(edge.subsystem, edge.key, the_subsystem || '/' || the_key);
        end if;
        -- One failure can block a long chain of jobs. We emit 'job.blocked' only for the job directly after the failure, and only once.
        -- If another failed upstream job already blocks this job directly, we set `blocker` to '' and emit nothing.
        if edge.verdict = 'blocked' and edge.old_state <> 'blocked' and not edge.is_behind and blocker is null then
            blocker := case when was_blocked and exists (
                select from gaia.dependency
                where subsystem = the_subsystem and key = the_key and state = 'blocked'
                  and (select waits_for from gaia.job_by_key(upstream_subsystem, upstream_key)) is distinct from 'jobs'
            ) then '' else edge.upstream end;
        end if;
        -- An absent upstream job has a week from `since` to arrive. If an operator publishes its dead letter again, we restart that week.
        update gaia.dependency
        set state = edge.verdict, progress = edge.progress,
            since = case when progress = 'stopped' and edge.progress in ('busy', 'ignored') then now() else since end
        where ctid = edge.row_id;
        has_changed := true;
        if edge.verdict = 'waiting' and not is_waiting then
            -- This job was already released but has not started, and an operator has retried a job upstream of it. So it must wait again.
            perform gaia.hold_back(the_subsystem, the_key);
            is_waiting := true;
        end if;
    end loop;
    if not has_changed then
        return false;
    end if;
    if blocker <> '' then
        insert into gaia.outbox (topic, type, subject, data)
        values ('job.blocked', 'job.blocked', the_key, jsonb_build_object('type', locked.type, 'key', the_key, 'upstream', blocker));
    end if;

    if is_waiting then
        -- Look for a dependency that is still open. We search backwards: the leader updates dependencies in ascending order, so the dead
        -- index entries are at the start, and they pile up there while any long transaction is open.
        perform from gaia.dependency where subsystem = the_subsystem and key = the_key and state in ('waiting', 'blocked')
        order by upstream_subsystem desc, upstream_key desc limit 1;
        if not found then
            if not gaia.end_wait(the_subsystem, the_key, rows_max) then
                -- The job cannot start yet. Reopen one dependency, so that the leader's periodic review checks the job again.
                update gaia.dependency set state = 'waiting'
                where (subsystem, key, upstream_subsystem, upstream_key) = (
                    select subsystem, key, upstream_subsystem, upstream_key from gaia.dependency
                    where subsystem = the_subsystem and key = the_key and always order by progress = 'done' limit 1);
                has_changed := false;
            end if;
        end if;
    end if;
    -- If the job's progress or blocked state has changed, the leader must check its dependents. If the job has steps, we always ask for
    -- that: a child may have changed the job's progress before we read `old_progress`, so the comparison would miss it.
    if gaia.is_blocked(the_subsystem, the_key) <> was_blocked or gaia.progress_of(the_subsystem, the_key) <> old_progress
        or (select steps > 0 from gaia.recorded_work(the_subsystem, the_key)) then
        perform gaia.wake_dependents(the_subsystem, the_key);
    end if;
    return has_changed;
end $$;
