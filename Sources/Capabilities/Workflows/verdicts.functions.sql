-- What the ledger says about a job's wait, and about each of its dependencies. releasing.functions.sql acts on these answers.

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
        when 'step' then gaia.name_of_wait(the_subsystem, the_key) end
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
    -- Calls and groups can form a cycle until the leader breaks it. No chain of calls alone is longer than this.
    depth_max constant integer := 100;
    stored pg_catalog.record;
    wait pg_catalog.record;
    head gaia.job;
begin
    select state, waits_for, finished_at,
        case when finished_at is null and not is_plain then (select group_name from gaia.job_order_of(the_subsystem, the_key)) end
            as group_name
    into stored from gaia.job where subsystem = the_subsystem and key = the_key;
    if not found or stored.finished_at is not null or stored.state = 'running' or depth > depth_max then
        return stored.state is not distinct from 'indeterminate';
    elsif stored.waits_for = 'jobs' then
        return gaia.is_blocked(the_subsystem, the_key);
    elsif stored.waits_for = 'step' then
        for wait in select child_subsystem, child_key from gaia.waits_of(the_subsystem, the_key) loop
            if wait.child_key is null or not gaia.needs_operator(wait.child_subsystem, wait.child_key, depth + 1) then
                return false;
            end if;
        end loop;
        if found then
            return true;
        end if;
    end if;
    if stored.group_name is null then
        return false;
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
            waits_for = 'jobs'
                or not gaia.has_begun(job) and finished_at is null
                    and (select ends_as is null from gaia.ending_of(job.subsystem, job.key)) as can_wait
        from gaia.job_by_key(dependency.subsystem, dependency.key) job
    ) dependent on true
    left join lateral (
        select state, is_dropped, waits_for = 'jobs' as is_waiting, gaia.is_not_needed(state, errors) as is_not_needed,
            case when dependency.plan_token is not null and not is_plain
                then (select waited_token from gaia.recorded_work(subsystem, key)) >= dependency.plan_token end as has_planned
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
                and (gaia.expected_at(dependency.upstream_subsystem, dependency.upstream_key) > now() - interval '7 days') is not true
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
