-- Groups: jobs that run one at a time, in the order of their arrival. A debounced job replaces the earlier ones of its group.

-- Whether a job that has ended holds up its group. It does until an operator has decided about it.
create or replace function gaia.blocks_group(j gaia.job) returns boolean
language sql stable as $$
    select j.group_name is not null and not j.group_skips and (j.state = 'indeterminate'
        or j.state = 'discarded' and exists (select from gaia.discarded_job d where d.subsystem = j.subsystem and d.key = j.key))
$$;

-- The job that must end before any other of its group can start: the one that has started, or else the oldest.
create or replace function gaia.group_head(the_subsystem text, the_group text) returns text
language plpgsql stable as $$
begin
    return coalesce(
        (select key from gaia.backlog where group_name = the_group and subsystem = the_subsystem and state not in ('new', 'behind', 'replaced')),
        (select key from gaia.backlog where subsystem = the_subsystem and group_name = the_group and state in ('new', 'behind')
         order by position limit 1));
end $$;

-- Gives jobs that were just stored their places in their groups, in this order. It takes no lock, so an application can call it in
-- its own transaction. A job holds up the later ones of its group from then on, also during its delay and while it waits for other jobs.
create or replace function gaia.reserve_places(subsystems text[], keys text[]) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    insert into gaia.backlog (subsystem, key, type, subject, priority, group_name, state, position, turn)
    select subsystem, key, type, coalesce(subject, ''), priority, group_name, 'new', place, place
    from (
        select j.*, nextval('gaia.backlog_position') as place
        from unnest(subsystems, keys) with ordinality as n (subsystem, key, number)
        cross join lateral (
            select subsystem, key, type, subject, priority, group_name from gaia.job
            where subsystem = n.subsystem and key = n.key and group_name is not null and claimed_at is null and finished_at is null
            offset 0
        ) j
        order by n.number
    ) placed
    on conflict do nothing;
end $$;

-- Gives locked jobs that run again their old places in their groups. They come before all later jobs that have not started.
create or replace function gaia.rejoin_groups(subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    one record;
    clock gaia.backlog_clock;
begin
    for one in
        select j.subsystem, array_agg(j.key) as keys, array_agg(distinct j.group_name) as groups
        from unnest(subsystems, keys) n (subsystem, key), lateral (
            select * from gaia.job where subsystem = n.subsystem and key = n.key and group_name is not null and finished_at is null offset 0) j
        group by j.subsystem order by j.subsystem
    loop
        clock := gaia.lock_backlog(one.subsystem);
        insert into gaia.backlog as b (subsystem, key, type, subject, priority, group_name, state, position, turn)
        select subsystem, j.key, type, coalesce(subject, ''), priority, group_name, 'new', place, place
        from unnest(one.keys) n (key), lateral (
            select *, coalesce(group_position, nextval('gaia.backlog_position')) as place from gaia.job
            where subsystem = one.subsystem and key = n.key offset 0) j
        on conflict on constraint backlog_pkey do update
        set state = 'new', position = excluded.position, not_before = null, is_replaceable = false, replaced_by = null,
            -- The jobs that it has replaced are found by its turn.
            turn = case when b.state = 'replaced' or b.turn = b.position then excluded.position else b.turn end
        where b.state <> 'taken';
        update gaia.backlog b set state = 'behind'
        where key = any (array(select gaia.group_head(one.subsystem, name) from unnest(one.groups) name)) and subsystem = one.subsystem
          and state || '' in ('ready', 'away', 'blocked')
          and (select not gaia.has_begun(j) from gaia.job j where j.subsystem = b.subsystem and j.key = b.key);
        perform gaia.open_lanes(clock, gaia.advance_groups(one.subsystem, one.groups));
    end loop;
end $$;

-- Lets the oldest job of each of these groups start, unless the group has a first job. Returns the keys of the new first jobs.
create or replace function gaia.advance_groups(the_subsystem text, groups text[]) returns text[]
language plpgsql as $$
declare
    keys text[];
begin
    keys := array(
        select oldest.key
        from (select distinct unnest(groups) as name) g
        cross join lateral (
            select key, state from gaia.backlog
            where subsystem = the_subsystem and group_name = g.name and state in ('new', 'behind')
            order by position
            limit 1
        ) oldest
        where oldest.state = 'behind' and not exists (
            select from gaia.backlog
            where group_name = g.name and subsystem = the_subsystem and state not in ('new', 'behind', 'replaced')
            offset 0));
    update gaia.backlog b
    set ready_at = now(), (state, is_replaceable) = (
        select case when has_failed then 'blocked' when b.not_before > clock_timestamp() then 'away' else 'ready' end,
            b.is_replaceable and not has_failed
        from (
            -- It was refused before its turn came, and has its result.
            select coalesce(
                (select j.state = 'discarded' and not j.group_skips from gaia.job j where j.subsystem = b.subsystem and j.key = b.key),
                false) as has_failed
            offset 0
        ) f)
    where key = any (keys) and subsystem = the_subsystem;
    return keys;
end $$;

-- Lets the group of a discarded job go on without it. The job keeps its state, and never blocks its group again. Returns false if it
-- blocks no group.
create or replace function gaia.skip_blocked(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    update gaia.job j set group_skips = true
    where subsystem = the_subsystem and key = the_key and gaia.blocks_group(j)
      and exists (select from gaia.backlog b where b.key = the_key and b.subsystem = the_subsystem);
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
        select b.row_id, b.key, b.position = max(b.position) over same as is_latest, min(b.since) over same as since,
            -- A job that has replaced others keeps its turn, because they are found by it.
            coalesce(min(nullif(b.turn, b.position)) over same, min(b.turn) over same) as turn,
            bool_or(b.key = any (arrived)) over same as has_changed
        from (select distinct unnest(groups) as name) g
        cross join lateral (
            select ctid as row_id, * from gaia.backlog where group_name = g.name and subsystem = the_subsystem and is_replaceable offset 0
        ) b
        window same as (partition by b.group_name, b.type, b.subject)
    )
    update gaia.backlog b
    -- The latest job can be ready if an earlier one is committed late. With its new turn it must enter its lane again.
    set state = case when not w.is_latest then 'replaced' when b.state = 'ready' then 'away' else b.state end,
        is_replaceable = w.is_latest, turn = w.turn, since = w.since,
        not_before = case when w.is_latest then (
            select least(coalesce(j.due_at, j.created_at) + j.debounce, w.since + j.debounce_max)
            from gaia.job j where j.subsystem = b.subsystem and j.key = b.key) end
    from waiting w
    where b.ctid = w.row_id and w.has_changed;
end $$;

-- Ends replaced jobs with the result of the job that has succeeded in their place.
create or replace function gaia.end_replaced(the_subsystem text) returns void
language plpgsql as $$
declare
    keys text[];
    outputs text[];
begin
    with due as materialized (
        select j.row_id, b.replaced_by, ran.output, ran.claimed_at, ran.people
        from gaia.backlog b
        left join lateral (select * from gaia.job where subsystem = b.subsystem and key = b.replaced_by offset 0) ran on true
        cross join lateral (
            select ctid as row_id from gaia.job where subsystem = b.subsystem and key = b.key and finished_at is null
            for no key update skip locked
        ) j
        where b.subsystem = the_subsystem and b.replaced_by is not null
        limit 1000
    ), marked as (
        update gaia.job j
        set replaced_by = d.replaced_by, claimed_at = d.claimed_at,
            -- An erasure must find the copy of the result.
            people = j.people || d.people
        from due d
        where j.ctid = d.row_id
        returning j.key, d.output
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
    select d.upstream_subsystem, d.upstream_key from gaia.open_dependency d where d.subsystem = the_subsystem and d.key = the_key
    union all
    select s.child_subsystem, s.child_key from gaia.awaited_steps(the_subsystem, the_key) s where s.kind = 'call'
    union all
    select the_subsystem, gaia.group_head(the_subsystem, j.group_name) from gaia.job j
    where j.subsystem = the_subsystem and j.key = the_key and j.finished_at is null and j.group_name is not null
      and gaia.group_head(the_subsystem, j.group_name) <> the_key
$$;

-- Discards the head of a group if it waits, through any jobs, for a job that is behind it. It then blocks its group like any failure,
-- so an alarm reports it. No single enqueue or call can see such a cycle. So the leader checks some groups in each round, in a
-- fiftieth of its time.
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
            select a.*, case when (a.subsystem, a.key) = (the_subsystem, head) then n.subsystem || '/' || n.key end
            from awaited n, gaia.awaited_jobs(n.subsystem, n.key) a
        )
        select min(waiter) into behind from (select * from awaited limit 10000) part;
        continue when behind is null;
        perform from gaia.job where subsystem = the_subsystem and key = head and state = 'scheduled' for no key update skip locked;
        continue when not found;
        perform gaia.end_job(the_subsystem, head, 'discarded', gaia.new_error('permanent', 'cycle', format(
            'it waits for %s, which cannot start before it has ended; a retry puts it at the end of its group', behind)));
    end loop;
    update gaia.backlog_clock set checked_group = coalesce(the_group, ''), check_at = began + (clock_timestamp() - began) * 50
    where subsystem = the_subsystem and (the_group is not null or checked_group <> '' or clock_timestamp() > began + interval '20 milliseconds');
end $$;

revoke execute on function
    gaia.reserve_places, gaia.rejoin_groups, gaia.advance_groups, gaia.debounce, gaia.end_replaced, gaia.break_group_cycles
from public;
