-- Groups: jobs that run one at a time, in the order of their arrival. A debounced job replaces the earlier ones of its group.

-- Whether a job that has ended holds up its group. A job that has failed does so until an operator has decided about it.
create or replace function gaia.blocks_group(job gaia.job) returns boolean
language sql stable as $$
    select job.group_name is not null and not job.group_skips and (job.state = 'indeterminate'
        or job.state = 'discarded' and exists (select from gaia.discarded_job where subsystem = job.subsystem and key = job.key))
$$;

-- The oldest jobs that wait for their turn in a group.
create or replace function gaia.waiting_in_group(the_subsystem text, the_group text, at_most bigint) returns setof gaia.backlog
language sql stable as $$
    select * from gaia.backlog where subsystem = the_subsystem and group_name = the_group and state in ('new', 'behind')
    order by position limit at_most
$$;

-- The job of a group whose turn has come, if there is one.
create or replace function gaia.first_in_group(the_subsystem text, the_group text) returns setof gaia.backlog
language sql stable as $$
    select * from gaia.backlog
    where group_name = the_group and subsystem = the_subsystem and state not in ('new', 'behind', 'replaced') limit 1
$$;

-- The job that must end before any other of its group can start: the one whose turn has come, or else the oldest.
create or replace function gaia.group_head(the_subsystem text, the_group text) returns text
language plpgsql stable as $$
begin
    return coalesce(
        (select key from gaia.first_in_group(the_subsystem, the_group)),
        (select key from gaia.waiting_in_group(the_subsystem, the_group, 1)));
end $$;

-- Gives jobs that were just stored their places in their groups, in this order. It takes no lock, so an application can call it in
-- its own transaction. A job holds up the later ones of its group from then on, also during its delay and while it waits for other jobs.
create or replace function gaia.reserve_places(subsystems text[], keys text[]) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    insert into gaia.backlog (subsystem, key, type, subject, priority, group_name, state, position, turn)
    select subsystem, key, type, coalesce(subject, ''), priority, group_name, 'new', place, place
    from (
        select job.*, nextval('gaia.backlog_position') as place
        from unnest(subsystems, keys) with ordinality as given (subsystem, key, number), gaia.job_by_key(given.subsystem, given.key) job
        where group_name is not null and claimed_at is null and finished_at is null
        order by number
    ) placed
    on conflict do nothing;
end $$;

-- Gives retried jobs their old places in their groups, before all later jobs that have not started. The caller has locked the jobs.
create or replace function gaia.rejoin_groups(subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    batch record;
    clock gaia.backlog_clock;
begin
    for batch in
        select job.subsystem, array_agg(job.key) as keys, array_agg(distinct group_name) as groups
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job
        where group_name is not null and finished_at is null
        group by job.subsystem order by job.subsystem
    loop
        clock := gaia.lock_backlog(batch.subsystem);
        insert into gaia.backlog (subsystem, key, type, subject, priority, group_name, state, position, turn)
        select subsystem, key, type, coalesce(subject, ''), priority, group_name, 'new', place, place
        from (
            select job.*, coalesce(group_position, nextval('gaia.backlog_position')) as place
            from unnest(batch.keys) as given (key), gaia.job_by_key(batch.subsystem, given.key) job) placed
        on conflict on constraint backlog_pkey do update
        set state = 'new', position = excluded.position, not_before = null, is_replaceable = false, replaced_by = null,
            -- A job that has replaced others keeps its turn, because they are found by it.
            turn = case when backlog.state = 'replaced' or backlog.turn = backlog.position then excluded.position else backlog.turn end
        where backlog.state <> 'taken';
        -- The first job of each group steps back, unless it has begun.
        update gaia.backlog set state = 'behind'
        where key = any (array(select gaia.group_head(batch.subsystem, name) from unnest(batch.groups) name))
          and subsystem = batch.subsystem and state in ('ready', 'away', 'blocked')
          and (select not gaia.has_begun(job) from gaia.job_by_key(backlog.subsystem, backlog.key) job);
        perform gaia.open_lanes(clock, gaia.advance_groups(batch.subsystem, batch.groups));
    end loop;
end $$;

-- Lets the oldest job of each of these groups start, unless the group has a first job. Returns the keys of the new first jobs.
create or replace function gaia.advance_groups(the_subsystem text, groups text[]) returns text[]
language plpgsql as $$
declare
    keys constant text[] := array(
        select oldest.key
        from (select distinct unnest(groups) as name) given, gaia.waiting_in_group(the_subsystem, given.name, 1) oldest
        where oldest.state = 'behind' and not exists (select from gaia.first_in_group(the_subsystem, given.name)));
begin
    update gaia.backlog
    set ready_at = now(), (state, is_replaceable) = (
        select case when count(*) > 0 then 'blocked' when backlog.not_before > clock_timestamp() then 'away' else 'ready' end,
            backlog.is_replaceable and count(*) = 0
        -- A job can be discarded before its turn comes. It then blocks its group from now on.
        from gaia.job_by_key(backlog.subsystem, backlog.key) job where job.state = 'discarded' and not job.group_skips)
    where key = any (keys) and subsystem = the_subsystem;
    return keys;
end $$;

-- Lets the group of a discarded job go on without it. The job keeps its state, and never blocks its group again. Returns false if it
-- blocks no group.
create or replace function gaia.skip_blocked(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    update gaia.job set group_skips = true
    where subsystem = the_subsystem and key = the_key and gaia.blocks_group(job)
      and exists (select from gaia.backlog_by_key(the_subsystem, the_key));
    if not found then
        return false;
    end if;
    perform gaia.settle(the_subsystem, array[the_key], array[null::timestamptz], true);
    return true;
end $$;

-- Of the debounced jobs that wait in one of these groups, with the same type and subject, the latest replaces the others. It waits
-- for its quiet time, but not beyond the longest delay since the first of them arrived.
create or replace function gaia.debounce(the_subsystem text, groups text[], arrived text[]) returns void
language plpgsql as $$
begin
    with waiting as materialized (
        select row_id, position = max(position) over same as is_latest, min(since) over same as since,
            -- A job that has replaced others keeps its turn, because they are found by it.
            coalesce(min(nullif(turn, position)) over same, min(turn) over same) as turn,
            bool_or(key = any (arrived)) over same as has_changed
        from (select distinct unnest(groups) as name) given
        cross join lateral (
            select ctid as row_id, * from gaia.backlog where group_name = name and subsystem = the_subsystem and is_replaceable offset 0
        ) entry
        window same as (partition by group_name, type, subject)
    )
    update gaia.backlog
    -- If an earlier job is committed late, the latest can be ready already. It gets a new turn, so it must enter its lane again.
    set state = case when not is_latest then 'replaced' when state = 'ready' then 'away' else state end,
        is_replaceable = is_latest, turn = waiting.turn, since = waiting.since,
        not_before = case when is_latest then (
            select least(coalesce(job.due_at, job.created_at) + job.debounce, waiting.since + job.debounce_max)
            from gaia.job_by_key(backlog.subsystem, backlog.key) job) end
    from waiting
    where backlog.ctid = row_id and has_changed;
end $$;

-- Ends replaced jobs with the result of the job that has succeeded in their place.
create or replace function gaia.end_replaced(the_subsystem text) returns void
language plpgsql as $$
declare
    keys text[];
    outputs text[];
begin
    with due as materialized (
        select locked.row_id, entry.replaced_by, successor.output, successor.claimed_at, successor.people
        from gaia.backlog entry
        left join gaia.job_by_key(entry.subsystem, entry.replaced_by) successor on true
        cross join lateral (
            select ctid as row_id from gaia.job where subsystem = entry.subsystem and key = entry.key and finished_at is null
            for no key update skip locked
        ) locked
        where entry.subsystem = the_subsystem and entry.replaced_by is not null
        limit 1000
    ), marked as (
        -- The job gets a copy of its successor's result. It also gets its people, so that an erasure finds that copy.
        update gaia.job set replaced_by = due.replaced_by, claimed_at = due.claimed_at, people = job.people || due.people
        from due
        where job.ctid = row_id
        returning job.key, due.output
    )
    select array_agg(key), array_agg(output) into keys, outputs from marked;
    if keys is null then
        return;
    end if;
    delete from gaia.backlog where key = any (keys) and subsystem = the_subsystem;
    perform gaia.end_job(the_subsystem, key, 'succeeded', null, output) from unnest(keys, outputs) as replaced (key, output);
end $$;

-- The jobs that an unfinished job waits for: upstream jobs, children, and the head of its group.
create or replace function gaia.awaited_jobs(the_subsystem text, the_key text) returns table (subsystem text, key text)
language sql stable as $$
    select upstream_subsystem, upstream_key from gaia.open_dependency where subsystem = the_subsystem and key = the_key
    union all
    select child_subsystem, child_key from gaia.awaited_steps(the_subsystem, the_key) where kind = 'call'
    union all
    select the_subsystem, gaia.group_head(the_subsystem, group_name) from gaia.job
    where subsystem = the_subsystem and key = the_key and finished_at is null and group_name is not null
      and gaia.group_head(the_subsystem, group_name) <> the_key
$$;

-- The head of a group can wait, through other jobs, for a job that is behind it. Neither could ever start, and no single enqueue or call
-- can see such a cycle. So the leader checks some groups in each round, in a fiftieth of its time, and discards such a head. That job
-- then blocks its group like any failure, and an alarm reports it.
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

revoke execute on function
    gaia.reserve_places, gaia.rejoin_groups, gaia.advance_groups, gaia.debounce, gaia.end_replaced, gaia.break_group_cycles
from public;
