-- What the backlog answers when the door asks about a job: see Door.swift.

create or replace function gaia.job_order_of(the_subsystem text, the_key text) returns setof gaia.job_order
language sql stable as $$
    select the_subsystem, the_key, coalesce(priority, 0::smallint), group_name, group_skips is true, group_position, debounce, debounce_max,
        replaced_by
    from (select) job left join (select * from gaia.job_order where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;

create or replace function gaia.store_orders(jobs gaia.new_job[]) returns void
language plpgsql as $$
begin
    insert into gaia.job_order (subsystem, key, priority, group_name, group_skips, debounce, debounce_max)
    select subsystem, key, coalesce((options -> 'priority')::smallint, 0), options ->> 'group',
        (options ->> 'group_failure' = 'skip') is true, gaia.from_ms((options -> 'debounce_ms')::float8),
        gaia.from_ms((options -> 'debounce_max_ms')::float8)
    from unnest(jobs) where options ?| '{priority,group,debounce_ms}';
end $$;

create or replace function gaia.order_options(the_subsystem text, the_key text) returns table (options jsonb)
language sql stable as $$
    select coalesce((
        select jsonb_build_object(
            'priority', nullif(priority, 0), 'group', group_name, 'group_failure', case when group_skips then 'skip' end,
            'debounce_ms', gaia.to_ms(debounce), 'debounce_max_ms', gaia.to_ms(debounce_max))
        from gaia.job_order where key = the_key and subsystem = the_subsystem), '{}')
$$;

-- Whether this worker and epoch may claim a job. If the job is in the backlog or has a group, they must have picked it.
-- If `the_worker` is null, any worker's pick counts.
create or replace function gaia.backlog_allows(the_subsystem text, the_key text, the_worker bigint, the_epoch integer)
returns table (is_allowed boolean)
language sql stable as $$
    select coalesce(
        (select state = 'taken' and (the_worker is null or worker = the_worker and epoch = the_epoch)
            from gaia.backlog where key = the_key and subsystem = the_subsystem),
        (select group_name is null from gaia.job_order where key = the_key and subsystem = the_subsystem), true)
$$;

-- Tokens must rise from one job of a group to the next. Returns the lowest token for the claim of a job, or null if it has no group.
create or replace function gaia.lowest_group_token(the_subsystem text, the_key text) returns table (lowest_token bigint)
language sql stable as $$
    select (
        select (select token + 1 from gaia.clock_of(the_subsystem)) from gaia.job_order
        where key = the_key and subsystem = the_subsystem and group_name is not null)
$$;

-- - is_listed: the job has a row in the backlog. needs_pick: it has one, or its options call for one.
-- - needs_no_message: that row will reach a worker without help from the leader.
create or replace function gaia.backlog_route(the_subsystem text, the_key text)
returns table (is_listed boolean, needs_pick boolean, needs_no_message boolean)
language sql stable as $$
    select state is not null,
        state is not null or (
            select priority <> 0 or group_name is not null from gaia.job_order where key = the_key and subsystem = the_subsystem) is true,
        (state not in ('new', 'blocked') and (state <> 'away' or not_before is not null)) is true
    from (select) job left join gaia.backlog_by_key(the_subsystem, the_key) entry on true
$$;

-- If a job of a group has ended without success, remembers its place in the group, so that a retry can put it there again.
create or replace function gaia.remember_place(job gaia.job) returns void
language plpgsql as $$
begin
    if job.finished_at is not null and job.state <> 'succeeded' then
        update gaia.job_order ordering set group_position = entry.position
        from gaia.backlog_by_key(job.subsystem, job.key) entry
        where ordering.key = job.key and ordering.subsystem = job.subsystem and ordering.group_name is not null;
    end if;
end $$;

-- If a job was discarded because jobs waited for each other in a cycle, its retry moves to the end of its group to avoid that cycle.
create or replace function gaia.leave_cycles(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    update gaia.job_order set group_position = moved.place
    from (
        select job.subsystem, job.key, gaia.next_number('gaia.backlog_position') as place
        from unnest(subsystems, keys) with ordinality as given (subsystem, key, number), gaia.job_by_key(given.subsystem, given.key) job
        where gaia.why_ended(job.state, job.errors) = 'cycle'
        order by number
    ) moved
    where job_order.ctid = (select ctid from gaia.job_order where key = moved.key and subsystem = moved.subsystem);
end $$;

-- A group's name often contains the person's id, so we clear it. The backlog keeps the name until the job has left its group.
create or replace function gaia.erase_order(job gaia.job) returns void
language plpgsql as $$
begin
    update gaia.job_order set group_name = null, group_skips = false, debounce = null, debounce_max = null
    where key = job.key and subsystem = job.subsystem;
end $$;

create or replace function gaia.delete_orders(the_subsystem text, keys text[]) returns void
language plpgsql as $$
begin
    delete from gaia.job_order where key = any (keys) and subsystem = the_subsystem;
end $$;
