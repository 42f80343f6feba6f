-- How the leader releases, blocks and cancels the jobs that wait for other jobs. See dependencies.functions.sql.
--
-- gaia.judge compares one dependency with the ledger. It looks only at the upstream job and at that job's own dependencies. So a
-- change travels down a workflow one job at a time, through gaia.wake. The leader also reviews all open dependencies periodically
-- (`SQL.dependencyReview`), which finds what gaia.wake has missed.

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

create or replace function gaia.is_blocked(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.dependency where subsystem = the_subsystem and key = the_key and state = 'blocked');
end $$;

-- Says how a job waits. For upstream jobs: 'waiting' or 'blocked'. In a step: 'sleeping', 'awaiting-signal' or 'awaiting-call'. Else null.
create or replace function gaia.wait_of(the_subsystem text, the_key text, waits_for text) returns text
language sql stable as $$
    select case waits_for
        when 'jobs' then case when gaia.is_blocked(the_subsystem, the_key) then 'blocked' else 'waiting' end
        when 'step' then gaia.step_wait_of(the_subsystem, the_key) end
$$;

-- Whether a job was skipped. We store that as 'cancelled'. The code is 'not-needed' if the job runs only after a failure, and nothing
-- failed. It is 'withdrawn' if its parent was retried with another payload.
create or replace function gaia.is_not_needed(state text, errors jsonb) returns boolean
language sql immutable as $$ select gaia.why_ended(state, errors) in ('not-needed', 'withdrawn') $$;

-- Whether a job was withdrawn, and the corrected attempt of its parent can still enqueue it again. Its dependents wait until that is clear.
create or replace function gaia.may_return(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (
        select from gaia.job_by_key(the_subsystem, the_key) child, gaia.parent_of(child) parent
        where gaia.why_ended(child.state, child.errors) = 'withdrawn'
          and parent.finished_at is null and parent.waits_for is distinct from 'step');
end $$;

-- Whether a job cannot go on without an operator. That is so if it is indeterminate, a dependency blocks it, or it waits only for children
-- that need an operator. It is also so if another job is first in its group, and that one needs an operator or has failed and blocks it.
create or replace function gaia.needs_operator(the_subsystem text, the_key text, depth integer default 0) returns boolean
language plpgsql stable as $$
declare
    stored pg_catalog.record;
    wait gaia.step;
    head gaia.job;
begin
    select state, waits_for, finished_at, steps, group_name into stored from gaia.job where subsystem = the_subsystem and key = the_key;
    if not found or stored.finished_at is not null or stored.state = 'running' or depth > (gaia.step_limits()).call_depth then
        return stored.state is not distinct from 'indeterminate';
    elsif stored.waits_for = 'jobs' then
        return gaia.is_blocked(the_subsystem, the_key);
    end if;
    for wait in
        select * from gaia.awaited_steps(the_subsystem, the_key) where stored.steps > 0 and kind not in ('all', 'first')
        union all
        select * from gaia.steps_of(the_subsystem, the_key) where stored.waits_for = 'step' and is_stopping
    loop
        if wait.kind <> 'call' or not gaia.needs_operator(wait.child_subsystem, wait.child_key, depth + 1) then
            return false;
        end if;
    end loop;
    if found or stored.group_name is null then
        return found;
    end if;
    select * into head from gaia.job
    where subsystem = the_subsystem and key = (select gaia.group_head(the_subsystem, stored.group_name)) and key <> the_key;
    return case when not found then false when head.finished_at is not null then gaia.blocks_group(head)
                else gaia.needs_operator(the_subsystem, head.key, depth + 1) end;
end $$;

-- Sums up a job and all jobs upstream of it as 'busy', 'ignored', 'stopped' or 'done' (see gaia.dependency). Null if there is no such job.
create or replace function gaia.progress_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
declare
    stored record;
    least_progress text;
begin
    select finished_at, state, state = 'succeeded' or gaia.is_not_needed(state, errors) as has_ended_well
    into stored from gaia.job where subsystem = the_subsystem and key = the_key;
    if not found then
        return null;
    elsif stored.finished_at is null and not gaia.needs_operator(the_subsystem, the_key) then
        return 'busy';
    elsif stored.state = 'cancelled' and gaia.may_return(the_subsystem, the_key) then
        return 'busy';
    end if;
    select progress into least_progress from gaia.dependency
    where subsystem || '/' || key = the_subsystem || '/' || the_key and progress <> 'done'
    order by progress limit 1;
    return case when least_progress in ('busy', 'ignored') then least_progress
        when least_progress is null and stored.has_ended_well then 'done' else 'stopped' end;
end $$;

-- Computes the new state of a dependency from the ledger. PostgreSQL inlines this function, so keep it one stable SQL statement.
-- - verdict: its new state, or why its job must be cancelled: 'cancelled', 'not-needed', 'dropped' or 'absent'.
-- - progress: its new progress.
-- - has_ignored: the progress of the upstream job comes from an 'ignored' dependency, so it can be out of date.
-- - is_behind: the upstream job itself waits for other jobs.
-- - can_be_cycle: gaia.break_cycle must check this dependency.
create or replace function gaia.judge(dependency gaia.dependency)
returns table (verdict text, progress text, has_ignored boolean, is_behind boolean, can_be_cycle boolean)
language sql stable as $$
    select case
            when dependency.state = 'closed' then 'closed'
            when dependency.always and dependent.can_wait then
                case when latest.progress in ('busy', 'ignored') then 'waiting' else 'met' end
            when dependency.state = 'met' then 'met'
            when dependent.is_waiting is not true then 'closed'
            when upstream.state = 'succeeded' or upstream.has_planned then 'met'
            when upstream.state = 'cancelled' then case
                when not upstream.is_not_needed then 'cancelled'
                when gaia.may_return(dependency.upstream_subsystem, dependency.upstream_key) then 'waiting' else 'not-needed' end
            when upstream.is_dropped then 'dropped'
            when upstream.state is null then coalesce(missing.verdict, 'waiting')
            when upstream.state = 'discarded' or gaia.needs_operator(dependency.upstream_subsystem, dependency.upstream_key) then 'blocked'
            else 'waiting' end,
        case when latest.progress not in ('busy', 'ignored') then latest.progress
            -- Track the progress only while the dependent job waits, or another job depends on it. Otherwise mark it 'ignored'.
            when dependent.is_waiting or dependency.always and dependent.can_wait or exists (
                select from gaia.dependencies_on(dependency.subsystem || '/' || dependency.key) later where later.progress <> 'done')
            then 'busy' else 'ignored' end,
        latest.progress = 'ignored', upstream.is_waiting is true,
        not dependency.acyclic and latest.progress = 'busy' and (upstream.is_waiting or upstream.state = 'cancelled') is true
    from (select) one_row
    left join lateral (
        -- `can_wait` includes a job whose dependencies were met but that has not started yet. We can still make it wait again.
        select waits_for = 'jobs' as is_waiting,
            waits_for = 'jobs' or not gaia.has_begun(job) and finished_at is null and ends_as is null as can_wait
        from gaia.job_by_key(dependency.subsystem, dependency.key) job
    ) dependent on true
    left join lateral (
        select state, is_dropped, waits_for = 'jobs' as is_waiting, gaia.is_not_needed(state, errors) as is_not_needed,
            waited_token >= dependency.plan_token as has_planned
        from gaia.job_by_key(dependency.upstream_subsystem, dependency.upstream_key)
    ) upstream on true
    cross join lateral (
        -- If the ledger does not have the upstream job, its message may be dead-lettered. Otherwise it has a week to arrive.
        select case when upstream.state is null then coalesce((
            select case
                when dropped_at is not null then 'dropped'
                when exists (select from gaia.cancellation_by_key(letter.subsystem, letter.key)) then 'cancelled'
                else 'blocked' end
            from gaia.dead_letter_by_key(dependency.upstream_subsystem, dependency.upstream_key) letter
            where dropped_at is null or dropped_at >= dependency.since or dependency.state = 'blocked'),
            case when dependency.state <> 'blocked' and dependency.since < now() - interval '7 days'
                and (gaia.tick_of(dependency.upstream_subsystem, dependency.upstream_key) > now() - interval '7 days') is not true
                -- If the upstream subsystem's queue still has messages from that week or before, the job may be among them. Keep waiting.
                and not exists (
                    select from gaia.queue_wait
                    where subsystem = dependency.upstream_subsystem and since < dependency.since + interval '7 days')
                then 'absent' end)
            end as verdict
        offset 0
    ) missing
    cross join lateral (
        select case
            when dependency.progress = 'done' and dependency.state in ('met', 'closed') or upstream.has_planned then 'done'
            when upstream.state in ('running', 'retrying') then 'busy'
            when upstream.state is not null then gaia.progress_of(dependency.upstream_subsystem, dependency.upstream_key)
            when missing.verdict is not null then 'stopped'
            -- The upstream job had stopped, and retention has deleted it since.
            when dependency.progress = 'stopped' and dependent.can_wait is not true then 'stopped'
            -- The upstream job is not stored yet, but has a request to cancel it. So it will never run.
            when not dependency.always
                and exists (select from gaia.cancellation_by_key(dependency.upstream_subsystem, dependency.upstream_key)) then 'stopped'
            else 'busy' end as progress
        offset 0
    ) latest
$$;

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
    select type, waits_for, steps into locked from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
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
            continue when not gaia.release_child(edge.subsystem, edge.key, the_subsystem || '/' || the_key);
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
        or locked.steps > 0 then
        perform gaia.wake_dependents(the_subsystem, the_key);
    end if;
    return has_changed;
end $$;

-- Checks whether a job's dependency on the job `its_key` is part of a cycle. If so, we close that dependency and cancel the waiting job.
-- Only concurrent transactions can create a cycle. We check each dependency after its commit, so the last check sees the whole cycle.
create or replace function gaia.break_cycle(the_subsystem text, the_key text, its_subsystem text, its_key text) returns void
language plpgsql as $$
declare
    is_waiting boolean;
    is_cycle boolean;
begin
    select waits_for = 'jobs' into is_waiting from gaia.job
    where subsystem = the_subsystem and key = the_key for no key update skip locked;
    if not found then
        return;
    end if;
    is_cycle := gaia.depends_on(array[its_subsystem], array[its_key], the_subsystem, the_key);
    if is_cycle and is_waiting then
        if not gaia.cancel_at_once(
            the_subsystem, the_key, format('it waited for %s/%s, which waits for it: a cycle', its_subsystem, its_key)) then
            return;
        end if;
    end if;
    update gaia.dependency
    set acyclic = not is_cycle, state = case when is_cycle then 'closed' else state end,
        progress = case when is_cycle then 'done' else progress end
    where (subsystem, key, upstream_subsystem, upstream_key) = (the_subsystem, the_key, its_subsystem, its_key);
end $$;

-- Returns the jobs that an unfinished job waits for: its dependencies, the children it has called or stops, and the first job of its group.
create or replace function gaia.awaited_jobs(the_subsystem text, the_key text) returns table (subsystem text, key text)
language sql stable as $$
    select upstream_subsystem, upstream_key from gaia.open_dependency where subsystem = the_subsystem and key = the_key
    union all
    select child_subsystem, child_key from gaia.awaited_steps(the_subsystem, the_key) where kind = 'call'
    union all
    select child_subsystem, child_key from gaia.steps_of(the_subsystem, the_key)
    where is_stopping and gaia.is_unfinished(the_subsystem, the_key)
    union all
    select the_subsystem, gaia.group_head(the_subsystem, group_name) from gaia.job
    where subsystem = the_subsystem and key = the_key and finished_at is null and group_name is not null
      and gaia.group_head(the_subsystem, group_name) <> the_key
$$;

-- Breaks deadlocks in groups. The first job of a group can wait, through other jobs, for a later job of that group, so neither can start.
-- No single enqueue can see such a cycle, so the leader checks a few groups in each round, using at most 2 % of its time. If it finds a
-- cycle, it discards the group's first job. That job then blocks its group like any failed job, and an alarm reports it.
create or replace function gaia.break_group_cycles(the_subsystem text) returns void
language plpgsql as $$
declare
    began constant timestamptz := clock_timestamp();
    the_group text := (
        select checked_group from gaia.backlog_clock
        where subsystem = the_subsystem and (check_at <= now() or check_at > now() + interval '1 minute'));
    head text;
    behind text;
begin
    if the_group is null then
        return;
    end if;
    while the_group is not null and clock_timestamp() < began + interval '20 milliseconds' loop
        select min(group_name) into the_group from gaia.backlog
        where subsystem = the_subsystem and group_name > the_group and state in ('new', 'behind');
        head := gaia.group_head(the_subsystem, the_group);
        continue when not exists (select from gaia.job where subsystem = the_subsystem and key = head and state = 'scheduled');
        -- To discard a job that stops its children would not help, because it would still wait for them.
        continue when exists (select from gaia.steps_of(the_subsystem, head) where is_stopping);
        with recursive awaited (subsystem, key, waiter) as (
            select *, null::text from gaia.awaited_jobs(the_subsystem, head)
            union
            select next.*, case when (next.subsystem, next.key) = (the_subsystem, head) then awaited.subsystem || '/' || awaited.key end
            from awaited, gaia.awaited_jobs(awaited.subsystem, awaited.key) next
        )
        select min(waiter) into behind from (select * from awaited limit 10000) part;
        continue when behind is null;
        perform from gaia.job where subsystem = the_subsystem and key = head and state = 'scheduled' for no key update skip locked;
        continue when not found;
        perform gaia.end_job(the_subsystem, head, 'discarded', gaia.new_error('permanent', 'cycle', format(
            'it waits for %s, which cannot start before it has ended; a retry puts it at the end of its group', behind)));
    end loop;
    update gaia.backlog_clock set checked_group = coalesce(the_group, ''), check_at = began + (clock_timestamp() - began) * 50
    where subsystem = the_subsystem
      and (the_group is not null or checked_group <> '' or clock_timestamp() > began + interval '20 milliseconds');
end $$;
