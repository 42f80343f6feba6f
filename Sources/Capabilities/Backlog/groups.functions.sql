-- Groups: jobs that run one at a time, in the order of their arrival. A debounced job replaces the earlier ones of its group.

-- Whether a job has a group that must wait if the job fails.
create or replace function gaia.has_strict_group(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return (select group_name is not null and not group_skips from gaia.job_order_of(the_subsystem, the_key));
end $$;

-- Whether an ended job holds up its group. A failed job does so until an operator deals with it, unless `group_skips` is set.
-- It has no subquery, so that PostgreSQL can inline it.
create or replace function gaia.blocks_group(job gaia.job) returns boolean
language sql stable as $$
    select case when not job.is_plain and (job.state = 'indeterminate' or job.state = 'discarded' and not job.is_dropped)
        then gaia.has_strict_group(job.subsystem, job.key) else false end
$$;

-- Returns the jobs that wait in line in a group, the oldest first. The job at the front (gaia.first_in_group) is not included.
create or replace function gaia.waiting_in_group(the_subsystem text, the_group text, at_most bigint) returns setof gaia.backlog
language sql stable as $$
    select * from gaia.backlog where subsystem = the_subsystem and group_name = the_group and state in ('new', 'behind')
    order by position limit at_most
$$;

-- Returns the job at the front of a group, if there is one. It is the only job of the group that may run now.
create or replace function gaia.first_in_group(the_subsystem text, the_group text) returns setof gaia.backlog
language sql stable as $$
    select * from gaia.backlog
    where group_name = the_group and subsystem = the_subsystem and state not in ('new', 'behind', 'replaced') limit 1
$$;

-- Returns the key of the job that all others in a group wait for: the job at the front, or else the oldest waiting job.
create or replace function gaia.group_head(the_subsystem text, the_group text) returns text
language plpgsql stable as $$
begin
    return coalesce(
        (select key from gaia.first_in_group(the_subsystem, the_group)),
        (select key from gaia.waiting_in_group(the_subsystem, the_group, 1)));
end $$;

-- Puts newly stored jobs in line in their groups, in the order of `keys`. From now on each holds up the later jobs of its group, even while
-- it is delayed or waits for other jobs. We do not lock the backlog, so an application can call this in its own transaction.
-- Its connection would plan the insert again for each job. The one plan must use indexes, also if it is made while the tables are empty.
create or replace function gaia.reserve_places(subsystems text[], keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan set enable_seqscan = off set jit = off as $$
begin
    insert into gaia.backlog (subsystem, key, type, subject, priority, group_name, state, position, turn)
    select subsystem, key, type, coalesce(subject, ''), priority, group_name, 'new', place, place
    from (
        select job.subsystem, job.key, type, subject, priority, group_name, gaia.next_number('gaia.backlog_position') as place
        from unnest(subsystems, keys) with ordinality as given (subsystem, key, number), gaia.job_by_key(given.subsystem, given.key) job,
            lateral (select * from gaia.job_order_of(job.subsystem, job.key) where not job.is_plain offset 0) ordering
        where group_name is not null and claimed_at is null and finished_at is null
        order by number
    ) placed
    on conflict do nothing;
end $$;

-- Gives retried jobs their old places in their groups, before all later jobs that have not started. The caller has locked the jobs.
create or replace function gaia.rejoin_groups(subsystems text[], keys text[]) returns void
language plpgsql as $$
declare
    batch pg_catalog.record;
    clock gaia.backlog_clock;
begin
    for batch in
        select job.subsystem, array_agg(job.key) as keys, array_agg(distinct group_name) as groups
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job,
            lateral (select * from gaia.job_order_of(job.subsystem, job.key) where not job.is_plain offset 0) ordering
        where group_name is not null and finished_at is null
        group by job.subsystem order by job.subsystem
    loop
        clock := gaia.lock_backlog(batch.subsystem);
        insert into gaia.backlog (subsystem, key, type, subject, priority, group_name, state, position, turn)
        select subsystem, key, type, coalesce(subject, ''), priority, group_name, 'new', place, place
        from (
            select job.subsystem, job.key, type, subject, priority, group_name,
                coalesce(group_position, gaia.next_number('gaia.backlog_position')) as place
            from unnest(batch.keys) as given (key), gaia.job_by_key(batch.subsystem, given.key) job,
                gaia.job_order_of(batch.subsystem, given.key)) placed
        on conflict on constraint backlog_pkey do update
        set state = 'new', position = excluded.position, not_before = null, is_replaceable = false, replaced_by = null,
            -- A debounced job shares its `turn` with the jobs that it has replaced, and we find them by it. So such a job keeps its `turn`.
            turn = case when backlog.state = 'replaced' or backlog.turn = backlog.position then excluded.position else backlog.turn end
        where backlog.state <> 'taken';
        -- Put the job at the front of each group back in line, unless it has begun, so that a retried job can go before it.
        update gaia.backlog set state = 'behind'
        where key = any (array(select gaia.group_head(batch.subsystem, name) from unnest(batch.groups) name))
          and subsystem = batch.subsystem and state in ('ready', 'away', 'blocked')
          and (select not gaia.has_begun(job) from gaia.job_by_key(backlog.subsystem, backlog.key) job);
        perform gaia.open_lanes(clock, gaia.advance_groups(batch.subsystem, batch.groups));
    end loop;
end $$;

-- In each given group that has no job at the front, moves the oldest waiting job there, if it is due. Returns the keys of the moved jobs.
create or replace function gaia.advance_groups(the_subsystem text, groups text[]) returns text[]
language plpgsql as $$
declare
    keys constant pg_catalog.text[] := array(
        select oldest.key
        from (select distinct unnest(groups) as name) given, gaia.waiting_in_group(the_subsystem, given.name, 1) oldest
        where oldest.state = 'behind' and not exists (select from gaia.first_in_group(the_subsystem, given.name)));
begin
    update gaia.backlog
    set ready_at = now(), (state, is_replaceable) = (
        select case when count(*) > 0 then 'blocked' when backlog.not_before > clock_timestamp() then 'away' else 'ready' end,
            backlog.is_replaceable and count(*) = 0
        -- A job can be discarded while it still waits in line. When it reaches the front, it blocks its group.
        from gaia.job_by_key(backlog.subsystem, backlog.key) job
        where case job.state when 'discarded' then (select not group_skips from gaia.job_order_of(job.subsystem, job.key)) end)
    where key = any (keys) and subsystem = the_subsystem;
    return keys;
end $$;

-- Lets a group go on without the failed job that blocks it. That job keeps its state, and never blocks its group again. Returns false if
-- the job was not blocking a group.
create or replace function gaia.skip_blocked(the_subsystem text, the_key text) returns boolean
language plpgsql as $$
begin
    perform from gaia.job where subsystem = the_subsystem and key = the_key and gaia.blocks_group(job) for no key update;
    if not found then
        return false;
    end if;
    update gaia.job_order set group_skips = true
    where key = the_key and subsystem = the_subsystem and (select gaia.blocks_group(job) from gaia.job_by_key(the_subsystem, the_key) job)
      and gaia.is_in_backlog(the_subsystem, the_key);
    if not found then
        return false;
    end if;
    perform gaia.settle(the_subsystem, array[the_key], array[null::timestamptz], true);
    return true;
end $$;

-- Among the waiting debounced jobs with the same group, type, subject and headers, keeps the latest and marks the others 'replaced'. That
-- then waits for its `debounce` time, but no longer than `debounce_max` after the first of those jobs arrived.
create or replace function gaia.debounce(the_subsystem text, groups text[], arrived text[]) returns void
language plpgsql as $$
begin
    with waiting as materialized (
        select row_id, position = max(position) over same as is_latest, min(since) over same as since,
            -- If one of the jobs has already replaced others, keep its `turn`, because we use that value to find the replaced jobs.
            coalesce(min(nullif(turn, position)) over same, min(turn) over same) as turn,
            bool_or(key = any (arrived)) over same as has_changed
        from (select distinct unnest(groups) as name) given
        cross join lateral (
            select ctid as row_id, * from gaia.backlog where group_name = name and subsystem = the_subsystem and is_replaceable offset 0
        ) entry
        window same as (partition by group_name, type, subject, (
            select gaia.identifying_headers(job.type, job.headers) from gaia.job_by_key(entry.subsystem, entry.key) job))
    )
    update gaia.backlog
    -- If an earlier job commits late, the latest job can be 'ready' already. It now gets a lower `turn`, which its lane's `head` may have
    -- passed. So we set it 'away': gaia.wake_backlog then makes it ready again and moves `head` back.
    set state = case when not is_latest then 'replaced' when state = 'ready' then 'away' else state end,
        is_replaceable = is_latest, turn = waiting.turn, since = waiting.since,
        not_before = case when is_latest then (
            select least(coalesce(job.due_at, job.created_at) + ordering.debounce, waiting.since + ordering.debounce_max)
            from gaia.job_by_key(backlog.subsystem, backlog.key) job, gaia.job_order_of(backlog.subsystem, backlog.key) ordering) end
    from waiting
    where backlog.ctid = row_id and has_changed;
end $$;

-- Ends replaced jobs with the result of the job that has succeeded in their place.
create or replace function gaia.end_replaced(the_subsystem text) returns void
language plpgsql as $$
declare
    keys pg_catalog.text[];
    outputs pg_catalog.text[];
    notes pg_catalog.jsonb[];
begin
    with due as materialized (
        select locked.row_id, entry.replaced_by, successor.output, successor.claimed_at,
            gaia.output_error(successor.state, successor.errors) - 'claimed_at' as note
        from gaia.backlog entry
        left join gaia.job_by_key(entry.subsystem, entry.replaced_by) successor on true
        cross join lateral (
            select ctid as row_id from gaia.job where subsystem = entry.subsystem and key = entry.key and finished_at is null
            for no key update skip locked
        ) locked
        where entry.subsystem = the_subsystem and entry.replaced_by is not null
        limit 1000
    ), marked as (
        update gaia.job set claimed_at = due.claimed_at
        from due
        where job.ctid = row_id
        returning job.key, due.replaced_by, due.output, due.note
    ), linked as (
        update gaia.job_order set replaced_by = marked.replaced_by
        from marked
        where job_order.ctid = (select ctid from gaia.job_order where key = marked.key and subsystem = the_subsystem)
    ), named as (
        -- A replaced job gets a copy of its successor's result. Copy `people` too, so that erasing one of those people finds the copy.
        insert into gaia.job_people (subsystem, key, people)
        select the_subsystem, marked.key, successor.people
        from marked, lateral (
            select people from gaia.job_people where key = marked.replaced_by and subsystem = the_subsystem offset 0) successor
        on conflict (key, subsystem) do update set people = job_people.people || excluded.people
    )
    select array_agg(key), array_agg(output), array_agg(note) into keys, outputs, notes from marked;
    if keys is null then
        return;
    end if;
    delete from gaia.backlog where key = any (keys) and subsystem = the_subsystem;
    perform gaia.end_job(the_subsystem, key, 'succeeded', note, output) from unnest(keys, outputs, notes) as replaced (key, output, note);
end $$;
