-- How the leader releases, blocks and cancels the jobs that wait for other jobs. See dependencies.functions.sql.
--
-- gaia.judge compares one dependency with the ledger. It looks only at the upstream job and at that job's own dependencies. So a
-- change travels down a workflow one job at a time, through gaia.wake. A pass over all open dependencies finds what gaia.wake
-- has missed.

-- Has the leader judge the dependencies on a job. It takes 1,000 at most, and leaves the others to the pass.
create or replace function gaia.wake_dependents(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select subsystem, key, upstream_subsystem, upstream_key from gaia.dependency
    where upstream_subsystem || '/' || upstream_key = the_subsystem || '/' || the_key and progress || '' <> 'done'
    limit 1000;
    if not found then
        return false;
    end if;
    return true;
end $$;

-- The same for the dependencies of a job on these upstream jobs.
create or replace function gaia.wake_dependencies(the_subsystem text, the_key text, subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
    select the_subsystem, the_key, * from unnest(subsystems[:1000], keys[:1000]);
end $$;

-- A job has ended, or runs again. Has the leader judge the dependencies on it, and its own.
create or replace function gaia.wake_workflow(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    perform gaia.wake_dependents(the_subsystem, the_key);
    perform gaia.wake_dependencies(the_subsystem, the_key, array_agg(upstream_subsystem), array_agg(upstream_key))
    from (
        select * from gaia.dependency where subsystem || '/' || key = the_subsystem || '/' || the_key and progress <> 'done' limit 1000) d
    having count(*) > 0;
end $$;

create or replace function gaia.dead_letter_changed() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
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

-- Whether a job was cancelled only because nothing failed before it.
create or replace function gaia.is_not_needed(state text, errors jsonb) returns boolean
language sql immutable as $$ select state = 'cancelled' and errors -> -1 ->> 'code' is not distinct from 'not-needed' $$;

-- Whether a job cannot go on without an operator. It is indeterminate or blocked, or it waits for such children, or is behind such a job
-- or a failed one in its group.
create or replace function gaia.needs_operator(the_subsystem text, the_key text, depth integer default 0) returns boolean
language plpgsql stable as $$
declare
    j record;
    one gaia.step;
    head gaia.job;
begin
    select state, waits_for, finished_at, steps, group_name into j from gaia.job where subsystem = the_subsystem and key = the_key;
    if not found or j.finished_at is not null or j.state = 'running' or depth > (gaia.step_limits()).call_depth then
        return j.state is not distinct from 'indeterminate';
    elsif j.waits_for = 'jobs' then
        return gaia.is_blocked(the_subsystem, the_key);
    end if;
    for one in select * from gaia.awaited_steps(the_subsystem, the_key) where j.steps > 0 loop
        if one.kind <> 'call' or not gaia.needs_operator(one.child_subsystem, one.child_key, depth + 1) then
            return false;
        end if;
    end loop;
    if found or j.group_name is null then
        return found;
    end if;
    select * into head from gaia.job
    where subsystem = the_subsystem and key = (select gaia.group_head(the_subsystem, j.group_name)) and key <> the_key;
    return case when not found then false when head.finished_at is not null then gaia.blocks_group(head)
                else gaia.needs_operator(the_subsystem, head.key, depth + 1) end;
end $$;

-- The progress of a job and of all that comes before it: see gaia.dependency. Null if the ledger does not have the job.
create or replace function gaia.progress_of(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
declare
    j record;
    least_progress text;
begin
    select finished_at, state = 'succeeded' or gaia.is_not_needed(state, errors) as is_well
    into j from gaia.job where subsystem = the_subsystem and key = the_key;
    if not found then
        return null;
    elsif j.finished_at is null and not gaia.needs_operator(the_subsystem, the_key) then
        return 'busy';
    end if;
    select progress into least_progress from gaia.dependency
    where subsystem || '/' || key = the_subsystem || '/' || the_key and progress <> 'done'
    order by progress limit 1;
    return case when least_progress in ('busy', 'ignored') then least_progress
        when least_progress is null and j.is_well then 'done' else 'stopped' end;
end $$;

-- The time of the tick that a key names, if its schedule exists. schedules.functions.sql makes these keys.
create or replace function gaia.tick_of(the_subsystem text, the_key text) returns timestamptz
language plpgsql stable as $$
declare
    parts constant text[] := regexp_match(the_key, '^cron/(.+)/([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}Z)$');
begin
    if parts is null or not exists (select from gaia.cron where name = parts[1] and split_part(type, '.', 1) = the_subsystem) then
        return null;
    end if;
    begin
        return parts[2]::timestamptz;
    exception when data_exception then
        return null;
    end;
end $$;

-- What a dependency must become. `verdict` is its state, or why its job must be cancelled: 'cancelled', 'not-needed', 'dropped' or
-- 'absent'. PostgreSQL inlines this function, so keep it one stable SQL statement.
create or replace function gaia.judge(d gaia.dependency)
returns table (verdict text, progress text, has_ignored boolean, is_behind boolean, can_be_cycle boolean)
language sql stable as $$
    select case
            when d.state = 'closed' then d.state
            when d.always and j.can_wait then case when p.progress in ('busy', 'ignored') then 'waiting' else 'met' end
            when d.state = 'met' then d.state
            when j.is_waiting is not true then 'closed'
            when u.state = 'succeeded' or u.has_planned then 'met'
            when u.state = 'cancelled' then case when u.is_not_needed then 'not-needed' else 'cancelled' end
            -- An operator has dropped it, or has resolved it as discarded.
            when u.state = 'discarded' and not exists (
                select from gaia.discarded_job f where f.subsystem = d.upstream_subsystem and f.key = d.upstream_key offset 0)
            then 'dropped'
            when u.state is null then coalesce(m.verdict, 'waiting')
            when u.state = 'discarded' or gaia.needs_operator(d.upstream_subsystem, d.upstream_key) then 'blocked'
            else 'waiting' end,
        case when p.progress not in ('busy', 'ignored') then p.progress
            when j.is_waiting or d.always and j.can_wait or exists (
                select from gaia.dependency n
                where n.upstream_subsystem || '/' || n.upstream_key = d.subsystem || '/' || d.key and n.progress || '' <> 'done' offset 0)
            then 'busy' else 'ignored' end,
        p.progress = 'ignored', u.is_waiting is true,
        not d.acyclic and p.progress = 'busy' and (u.is_waiting or u.state = 'cancelled') is true
    from (select) one
    left join lateral (
        -- A job that has not started can wait again.
        select waits_for = 'jobs' as is_waiting,
            waits_for = 'jobs' or not gaia.has_begun(j) and finished_at is null as can_wait
        from gaia.job j where subsystem = d.subsystem and key = d.key offset 0
    ) j on true
    left join lateral (
        select state, waits_for = 'jobs' as is_waiting, gaia.is_not_needed(state, errors) as is_not_needed,
            waited_token >= d.plan_token as has_planned
        from gaia.job where subsystem = d.upstream_subsystem and key = d.upstream_key offset 0
    ) u on true
    cross join lateral (
        select case when u.state is null then coalesce((
            select case
                when dropped_at is not null then 'dropped'
                when exists (select from gaia.cancellation c where c.subsystem = l.subsystem and c.key = l.key offset 0) then 'cancelled'
                else 'blocked' end
            from gaia.dead_letter l
            where subsystem = d.upstream_subsystem and key = d.upstream_key
              and (dropped_at is null or dropped_at >= d.since or d.state = 'blocked')),
            case when d.state <> 'blocked' and d.since < now() - interval '7 days'
                and (gaia.tick_of(d.upstream_subsystem, d.upstream_key) > now() - interval '7 days') is not true
                -- It may be one of the messages that have waited in its queue since that week.
                and not exists (select from gaia.queue_wait where subsystem = d.upstream_subsystem and since < d.since + interval '7 days')
                then 'absent' end)
            end as verdict
        offset 0
    ) m
    cross join lateral (
        select case
            when d.progress = 'done' and d.state in ('met', 'closed') or u.has_planned then 'done'
            when u.state in ('running', 'retrying') then 'busy'
            when u.state is not null then gaia.progress_of(d.upstream_subsystem, d.upstream_key)
            when m.verdict is not null then 'stopped'
            -- Retention has deleted it.
            when d.progress = 'stopped' and j.can_wait is not true then 'stopped'
            -- It will be cancelled when it arrives.
            when not d.always and exists (
                select from gaia.cancellation c where c.subsystem = d.upstream_subsystem and c.key = d.upstream_key offset 0)
            then 'stopped'
            else 'busy' end as progress
        offset 0
    ) p
$$;

-- Whether nothing before the `always` dependencies of a job runs or can run. Their progress says so, but an operator may just have
-- retried a job. So this follows all that is not done, in one snapshot, and wakes the dependencies that are out of date. Returns
-- false also if there are more than `rows_max`.
create or replace function gaia.is_all_stopped(the_subsystem text, the_key text, rows_max integer) returns boolean
language plpgsql as $$
declare
    visited bigint;
    outdated bigint;
begin
    with recursive earlier (subsystem, key, row_id) as (
        select upstream_subsystem, upstream_key, ctid from gaia.dependency
        where subsystem || '/' || key = the_subsystem || '/' || the_key and progress <> 'done' and always
    ), jobs (job) as (
        select subsystem || '/' || key from earlier
        union
        select d.job from jobs n, lateral (
            select upstream_subsystem || '/' || upstream_key as job from gaia.dependency
            where subsystem || '/' || key = n.job and progress <> 'done' offset 0) d
    ), part as materialized (
        select row_id from earlier
        union all
        select d.ctid from jobs n, lateral (
            select ctid from gaia.dependency where subsystem || '/' || key = n.job and progress <> 'done' offset 0) d
        limit rows_max
    ), woken as (
        insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key)
        select o.* from part, lateral (
            select d.subsystem, d.key, d.upstream_subsystem, d.upstream_key from gaia.dependency d, gaia.judge(d) v
            where d.ctid = part.row_id and (v.progress = 'busy' or d.state = 'blocked' and v.verdict in ('waiting', 'met'))
            offset 0) o
        limit 1000
        returning 1
    )
    select (select count(*) from part), (select count(*) from woken) into visited, outdated;
    return outdated = 0 and visited is distinct from rows_max;
end $$;

-- Ends the wait of a locked job whose dependencies are all met. Returns false if it must wait on.
create or replace function gaia.end_wait(the_subsystem text, the_key text, rows_max integer) returns boolean
language plpgsql as $$
declare
    the_job constant text := the_subsystem || '/' || the_key;
begin
    if exists (select from gaia.dependency where subsystem || '/' || key = the_job and progress <> 'done' and always) then
        if not gaia.is_all_stopped(the_subsystem, the_key, rows_max) then
            return false;
        end if;
    end if;
    if exists (select from gaia.dependency where subsystem || '/' || key = the_job and on_failure) then
        if not exists (
            select from gaia.dependency d
            where d.subsystem || '/' || d.key = the_job and d.on_failure and d.progress || '' <> 'done' and (
                select u.state = 'succeeded' or gaia.is_not_needed(u.state, u.errors) from gaia.job u
                where u.subsystem = d.upstream_subsystem and u.key = d.upstream_key) is not true) then
            return gaia.cancel_at_once(the_subsystem, the_key, 'it runs only on failure, and nothing has failed', 'not-needed');
        end if;
    end if;
    perform gaia.make_due(subsystem, key, greatest(now(), due_at)) from gaia.job where subsystem = the_subsystem and key = the_key;
    return true;
end $$;

-- Judges the dependencies of one job on these upstream jobs, and then releases, blocks or cancels the job. Returns whether anything
-- has changed. A locked job is left to the next review. `rows_max` is for gaia.is_all_stopped.
create or replace function gaia.settle_dependencies(the_subsystem text, the_key text, subsystems text[], keys text[], rows_max integer)
returns boolean
language plpgsql as $$
declare
    job record;
    edge record;
    is_absent boolean;
    is_waiting boolean;
    was_blocked boolean;
    old_progress text;
    blocker text;
    has_changed boolean := false;
begin
    select type, waits_for, steps into job from gaia.job where subsystem = the_subsystem and key = the_key for no key update skip locked;
    is_absent := not found;
    if is_absent and exists (select from gaia.job where subsystem = the_subsystem and key = the_key) then
        return false;
    end if;
    is_waiting := job.waits_for is not distinct from 'jobs';
    was_blocked := gaia.is_blocked(the_subsystem, the_key);
    old_progress := gaia.progress_of(the_subsystem, the_key);

    -- Row by row: as a join, PostgreSQL could read all dependencies of the job for each page.
    for edge in
        select e.*, e.subsystem || '/' || e.key as upstream
        from (select distinct * from unnest(subsystems, keys)) as u (subsystem, key), lateral (
            select u.*, d.ctid as row_id, d.state as old_state, d.progress as old_progress, d.plan_token, v.*
            from gaia.dependency d, gaia.judge(d) v
            where (d.subsystem, d.key, d.upstream_subsystem, d.upstream_key) = (the_subsystem, the_key, u.subsystem, u.key)
            offset 0) e
        -- An absent job cannot be locked, so it may have been stored since. Then it has wake-ups of its own.
        where not (is_absent and exists (select from gaia.job where subsystem = the_subsystem and key = the_key))
        order by e.verdict not in ('cancelled', 'dropped', 'absent'), e.verdict <> 'not-needed', e.subsystem, e.key
    loop
        if edge.verdict in ('cancelled', 'not-needed', 'dropped', 'absent') then
            -- A retry of the upstream job locks it too. So the retry either prevents this cancellation or sees it.
            perform from gaia.job where subsystem = edge.subsystem and key = edge.key and finished_at is not null for share skip locked;
            if not found and exists (select from gaia.job where subsystem = edge.subsystem and key = edge.key) then
                return has_changed;
            end if;
            return gaia.cancel_at_once(the_subsystem, the_key, format('it waited for %s, which %s', edge.upstream, case edge.verdict
                when 'cancelled' then 'was cancelled' when 'not-needed' then 'was not needed' when 'dropped' then 'failed and was dropped'
                else 'did not arrive within a week' end), case edge.verdict when 'not-needed' then edge.verdict else 'cancelled' end);
        end if;
        if edge.has_ignored and edge.progress = 'busy' then
            with resumed as (
                update gaia.dependency set progress = 'busy'
                where ctid = any (array(
                    select ctid from gaia.dependency where subsystem || '/' || key = edge.upstream and progress = 'ignored'
                    limit 1000 for update skip locked))
                returning subsystem, key, upstream_subsystem, upstream_key
            )
            insert into gaia.wake (subsystem, key, upstream_subsystem, upstream_key) select * from resumed;
            if found then
                has_changed := true;
            end if;
        end if;
        if edge.verdict = 'met' and edge.plan_token is not null then
            delete from gaia.dependency where ctid = edge.row_id;
            has_changed := true;
            continue;
        end if;
        continue when (edge.verdict, edge.progress) = (edge.old_state, edge.old_progress);
        -- One event for each cause: only the first job behind it has one.
        if edge.verdict = 'blocked' and edge.old_state <> 'blocked' and not edge.is_behind and blocker is null then
            blocker := case when was_blocked and exists (
                select from gaia.dependency b
                where b.subsystem = the_subsystem and b.key = the_key and b.state = 'blocked' and (
                    select waits_for from gaia.job where subsystem = b.upstream_subsystem and key = b.upstream_key
                ) is distinct from 'jobs') then '' else edge.upstream end;
        end if;
        -- The week of an absent job starts again when its message is published again.
        update gaia.dependency
        set state = edge.verdict, progress = edge.progress,
            since = case when progress = 'stopped' and edge.progress in ('busy', 'ignored') then now() else since end
        where ctid = edge.row_id;
        has_changed := true;
        if edge.verdict = 'waiting' and not is_waiting then
            -- It was released, and an operator has retried a job before it.
            perform gaia.hold_back(the_subsystem, the_key);
            is_waiting := true;
        end if;
    end loop;
    if not has_changed then
        return false;
    end if;
    if blocker <> '' then
        insert into gaia.outbox (topic, type, subject, data)
        values ('job.blocked', 'job.blocked', the_key, jsonb_build_object('type', job.type, 'key', the_key, 'upstream', blocker));
    end if;

    if is_waiting then
        -- From the end, because the leader works from the start. During a long transaction the index keeps the entries of met rows.
        perform from gaia.dependency where subsystem = the_subsystem and key = the_key and state in ('waiting', 'blocked')
        order by upstream_subsystem desc, upstream_key desc limit 1;
        if not found then
            if not gaia.end_wait(the_subsystem, the_key, rows_max) then
                -- One dependency stays open, so that the pass comes back to the job.
                update gaia.dependency set state = 'waiting'
                where ctid = (
                    select ctid from gaia.dependency where subsystem = the_subsystem and key = the_key and always
                    order by progress = 'done' limit 1);
                has_changed := false;
            end if;
        end if;
    end if;
    -- A caller's progress has changed before its dependency on the child.
    if gaia.is_blocked(the_subsystem, the_key) <> was_blocked or gaia.progress_of(the_subsystem, the_key) <> old_progress or job.steps > 0
    then
        perform gaia.wake_dependents(the_subsystem, the_key);
    end if;
    return has_changed;
end $$;

-- Cancels a job if this dependency of it is part of a cycle, and ends the dependency. Only transactions that did not see each other
-- can make one. Each dependency is checked after its commit, so the check of the last one sees the whole cycle.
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

revoke execute on function
    gaia.wake_dependents, gaia.wake_dependencies, gaia.wake_workflow, gaia.is_all_stopped, gaia.end_wait, gaia.settle_dependencies,
    gaia.break_cycle, gaia.dead_letter_changed
from public;
