-- How a delivery from the backlog ends: its worker settles it, or the leader takes it back. backlog.functions.sql explains the lock.

-- Ends deliveries from the backlog. Each row is deleted, put back or kept, depending on its job's state. A repeated call is harmless.
-- - taken_ats: identifies each delivery; we skip a row whose `taken_at` differs. Pass null for a row that no worker has taken, to remove
--   it if its job has ended.
-- - is_published: whether the caller has published the results. If false, we tell the leader to publish them. We then also skip jobs that
--   another transaction has locked; gaia.sweep_backlog settles them later.
-- - pause: how long a job that we put back must wait before a worker can take it again.
create or replace function gaia.settle(
    the_subsystem text, keys text[], taken_ats timestamptz[], is_published boolean, pause interval default null) returns void
language plpgsql as $$
declare
    clock constant gaia.backlog_clock := gaia.lock_backlog(the_subsystem);
    settled pg_catalog.record;
    revived pg_catalog.text[];
begin
    with seen as materialized (
        select entry.*, job.token, job.worker as owner, job.epoch as owner_epoch, job.new_priority, job.finished_at, job.is_due,
            job.must_run_alone, job.state is not distinct from 'succeeded' as has_succeeded,
            -- The time between the pick and the claim does not count as slot time that the subject has used.
            case when job.claimed_at >= entry.taken_at then job.claimed_at - entry.taken_at else '0' end as idle,
            case when job.state is null or job.finished_at is not null and (entry.state = 'replaced' or not job.blocks) then 'deleted'
                when job.finished_at is not null then case when entry.state in ('new', 'behind') then 'behind' else 'blocked' end
                when entry.state <> 'taken' then entry.state
                when job.state = 'running' and gaia.epoch_lives(job.worker, job.epoch) then 'taken'
                when not job.is_due or pause is not null then 'away'
                else 'ready' end as becomes
        from unnest(keys, taken_ats) as given (key, taken_at)
        cross join lateral (
            select ctid as row_id, key, subject, priority, group_name, state, position, turn, limit_name, worker, epoch, taken_at
            from gaia.backlog
            where key = given.key and subsystem = the_subsystem and taken_at is not distinct from given.taken_at
            limit 1
        ) entry
        left join lateral (
            select state, token, worker, epoch, (not_before > now()) is not true as is_due, claimed_at, finished_at,
                case when state <> 'succeeded' then gaia.backlog_priority(
                    job, (select priority from gaia.job_order_of(job.subsystem, job.key))) end as new_priority, gaia.must_run_alone(job),
                case when entry.group_name is null or state = 'succeeded' then false else gaia.blocks_group(job) end as blocks
            from gaia.job where subsystem = the_subsystem and key = given.key
            limit 1
        ) job on true
        where case when is_published or job.state is null then true
            -- We must lock the job to have its result published. Skip it if its token has changed: a worker has claimed it meanwhile.
            else exists (
                select from gaia.job locked
                where subsystem = the_subsystem and key = given.key and token = job.token for no key update skip locked) end
    ), deleted as (
        delete from gaia.backlog where key = any (array(select key from seen where becomes = 'deleted')) and subsystem = the_subsystem
    ), kept as (
        update gaia.backlog
        set state = becomes, priority = new_priority, not_before = case when becomes = 'away' and is_due then now() + pause end,
            worker = case becomes when 'taken' then owner end, epoch = case becomes when 'taken' then owner_epoch end,
            request = case becomes when 'taken' then '' end, taken_at = case becomes when 'taken' then seen.taken_at end,
            must_run_alone = seen.must_run_alone, is_replaceable = false, ready_at = now()
        from seen
        where backlog.ctid = row_id and becomes <> 'deleted'
          and (becomes <> seen.state or becomes = 'taken' and (seen.worker, seen.epoch) <> (owner, owner_epoch)
            -- A debounced job that ended while it waited must lose `is_replaceable`. If it became 'replaced', nothing would remove its row.
            or finished_at is not null and is_replaceable)
    )
    select array_agg(key) filter (where becomes = 'ready' and state = 'taken') as ready,
        array_agg(key) filter (where state = 'taken' and finished_at is not null and not is_published) as unpublished,
        array_agg(group_name) filter (where group_name is not null and becomes in ('deleted', 'behind')) as groups,
        max(token) filter (where group_name is not null and becomes = 'deleted') as token,
        jsonb_object_agg(turn, key) filter (where has_replaced_others and has_succeeded) as key_by_turn,
        array_agg(turn) filter (where has_replaced_others and not has_succeeded) as failed_turns,
        array_agg(subject) filter (where frees_slot) as subjects, array_agg(priority) filter (where frees_slot) as priorities,
        array_agg(taken_at) filter (where frees_slot) as starts,
        array_agg(least(finished_at, clock_timestamp()) - idle) filter (where frees_slot) as ends,
        array_agg(limit_name) filter (where limit_name is not null and becomes <> state) as limit_names
    into settled
    from (
        select *, state = 'taken' and becomes <> 'taken' as frees_slot,
            turn <> position and state <> 'replaced' and becomes = 'deleted' as has_replaced_others
        from seen) seen;

    if settled.subjects is not null then
        perform gaia.charge(clock, settled.subjects, settled.priorities, settled.starts, settled.ends);
    end if;
    if settled.unpublished is not null then
        perform gaia.publish_now(the_subsystem, key) from unnest(settled.unpublished) as key;
    end if;
    -- A debounced job shares its `turn` value with the jobs that it has replaced, and with no other job in any subsystem. If it succeeded,
    -- the replaced jobs end with its result. Otherwise they wait again, and the latest of them replaces the others.
    if settled.key_by_turn is not null then
        update gaia.backlog set replaced_by = settled.key_by_turn ->> turn::text
        where state = 'replaced' and turn = any (array(select jsonb_object_keys(settled.key_by_turn)::bigint));
        perform gaia.end_replaced(the_subsystem);
    end if;
    if settled.failed_turns is not null then
        with changed as (
            update gaia.backlog set state = 'behind', turn = position, is_replaceable = true
            where state = 'replaced' and turn = any (settled.failed_turns) and replaced_by is null
            returning key
        )
        select array_agg(key) into revived from changed;
        perform gaia.debounce(the_subsystem, settled.groups, revived), pg_notify('gaia_backlog', the_subsystem);
    end if;
    if settled.limit_names is not null then
        -- `subsystem || ''` keeps PostgreSQL from using the index limit_wait_due instead of the primary key.
        update gaia.limit_wait set opens_at = paid_until
        where name = any (settled.limit_names) and subsystem || '' = the_subsystem and opens_at > paid_until;
        perform pg_notify('gaia_backlog', the_subsystem);
    end if;
    if settled.groups is not null then
        update gaia.backlog_clock set token = settled.token where subsystem = the_subsystem and token < settled.token;
        settled.ready := settled.ready || gaia.advance_groups(the_subsystem, settled.groups);
    end if;
    if settled.ready is not null then
        perform gaia.open_lanes(clock, settled.ready);
    end if;
end $$;

-- Puts back jobs that a worker has picked but cannot run, because it lacks one of their roots. Each job keeps its turn, and moves to a lane
-- that such workers skip. So this happens once for a job, however long it waits. A repeated call is harmless.
-- - root_lists: for each job its roots, with commas between them.
create or replace function gaia.leave(the_subsystem text, keys text[], taken_ats timestamptz[], root_lists text[]) returns void
language plpgsql as $$
declare
    left_keys text[];
begin
    perform gaia.lock_backlog(the_subsystem);
    with marked as (
        update gaia.backlog set roots = string_to_array(root_lists[array_position(keys, key)], ',')
        where key = any (keys) and subsystem = the_subsystem and taken_at + interval '0' = taken_ats[array_position(keys, key)]
        returning key
    )
    select array_agg(key) into left_keys from marked;
    if gaia.has_limits(the_subsystem) then
        perform gaia.spend_limits(the_subsystem, left_keys, is_refund => true);
    end if;
    perform gaia.settle(the_subsystem, keys, taken_ats, false);
end $$;

-- Adds the run time of ended deliveries to their subjects' used slot time (`pass`), and reopens lanes that waited for a job to end. We
-- never put a subject more than ten minutes of slot time ahead of the others, so a jump of the clock cannot starve it for long.
create or replace function gaia.charge(
    clock gaia.backlog_clock, subjects text[], priorities smallint[], starts timestamptz[], ends timestamptz[]) returns void
language plpgsql as $$
begin
    with used as materialized (
        select subject, gaia.weight_of(clock.subsystem, subject) as weight,
            array_agg(priority) as priorities, array_agg(started) as starts, array_agg(ended) as ends
        from unnest(subjects, priorities, starts, ends) as delivery (subject, priority, started, ended)
        group by subject
    ), charged as materialized (
        select row_id, least(pass + seconds / weight, greatest(pass, clock.pass) + 600 / weight) as pass
        from used
        cross join lateral (
            select ctid as row_id, priority, pass, charged_at, head, opens_at from gaia.lane
            where subject = used.subject and subsystem = clock.subsystem and generation = clock.generation
              and (priority = any (used.priorities) or opens_at = 'infinity')
            offset 0
        ) lane
        cross join lateral (
            -- A pick counts a job as running until it is settled, so it may have charged too much. Negative seconds then refund that time.
            select coalesce(date_part('epoch', sum(ended - greatest(started, lane.charged_at))), 0) as seconds
            from unnest(used.priorities, used.starts, used.ends) as delivery (priority, started, ended)
            where delivery.priority = lane.priority
        ) uncharged
        -- To save writes, skip an empty lane whose `pass` would change by less than 0.1 s. With many subjects, most lanes are empty by now.
        where head is not null or opens_at = 'infinity' or abs(seconds) >= 0.1 * weight
    )
    update gaia.lane set pass = charged.pass, opens_at = nullif(opens_at, 'infinity') from charged where lane.ctid = row_id;
    if gaia.has_limits(clock.subsystem) then
        perform pg_notify('gaia_backlog', clock.subsystem);
    end if;
end $$;

-- The leader's check of a subsystem's backlog. It takes back the deliveries of workers that are gone, as the broker does with messages.
-- It also repairs what a failure has left half done. Returns how many deliveries it has ended.
create or replace function gaia.sweep_backlog(the_subsystem text) returns integer
language plpgsql as $$
declare
    -- We expect a worker to claim a job within this time after taking it, and to settle it within this time after completing it.
    patience constant interval := '10 seconds';
    -- A hash of all limits, so that we notice when any of them changes.
    hash constant text := md5(
        array(select limit_rule::text from gaia.limit_rule order by name)::text
        || array(select name from gaia.limit_closed where until > now() order by name)::text
        || coalesce(pg_sequence_last_value('gaia.limit_removal'), 0));
    clock gaia.backlog_clock;
    stale record;
    blocked record;
begin
    select * into clock from gaia.clock_of(the_subsystem);
    select array_agg(key) as keys, array_agg(taken_at) as taken_ats, array_agg(key) filter (where is_lost) as lost into stale
    from (
        select entry.key, taken_at, job.state = 'running' as is_lost
        from gaia.backlog entry
        left join gaia.job_by_key(entry.subsystem, entry.key) job on true
        where entry.subsystem collate "C" = the_subsystem and taken_at is not null
          and case when job.state = 'running' then not gaia.epoch_lives(job.worker, job.epoch)
                  -- The job's owner is gone. If another worker has taken the job since, give that worker time to claim it.
                  and ((entry.worker, entry.epoch) = (job.worker, job.epoch) or taken_at not between now() - patience and now() + patience
                      or not gaia.epoch_lives(entry.worker, entry.epoch))
              else not gaia.epoch_lives(entry.worker, entry.epoch)
                  or greatest(taken_at, job.finished_at) not between now() - patience and now() + patience
                      -- Erasing a person can end a job while its handler still runs. Keep the row, so that its group waits for the handler.
                      and not exists (
                        select from gaia.worker where id = entry.worker and entry.subsystem || '/' || entry.key = any (not_stopping))
              end
        limit 1000
    ) abandoned;
    -- Find rows that are still 'blocked' although their jobs no longer block their groups. Each sweep checks the next 1,000 rows.
    select array_agg(key) filter (where is_over) as keys, case when count(*) = 1000 then max(position) else 0 end as position into blocked
    from (
        select key, position, (select gaia.blocks_group(job) from gaia.job_by_key(entry.subsystem, entry.key) job) is not true as is_over
        from gaia.backlog entry
        where subsystem = the_subsystem and state = 'blocked' and position > clock.swept_position
        order by position limit 1000
    ) checked;

    clock := gaia.lock_backlog(the_subsystem);
    if stale.lost is not null then
        perform gaia.rescue(the_subsystem, stale.lost);
    end if;
    if stale.keys is not null then
        update gaia.backlog set was_abandoned = true where key = any (stale.keys) and subsystem = the_subsystem and not was_abandoned;
    end if;
    if stale.keys is not null or blocked.keys is not null then
        perform gaia.settle(the_subsystem, stale.keys || blocked.keys, stale.taken_ats, false);
    end if;
    perform gaia.end_replaced(the_subsystem), gaia.break_cycles(the_subsystem);
    if hash is distinct from clock.limits_hash then
        perform gaia.forget_waits(the_subsystem);
    end if;
    update gaia.backlog_clock set limits_hash = hash, swept_position = blocked.position
    where subsystem = the_subsystem and (limits_hash, swept_position) is distinct from (hash, blocked.position);
    -- Delete the lanes of subjects that have had no jobs for a minute. This forgets their used slot time, so they start again as new ones.
    delete from gaia.lane
    where ctid = any (array(
        select ctid from gaia.lane
        where subsystem = the_subsystem and generation = clock.generation and head is null and charged_at < now() - interval '1 minute'
          and (select key from gaia.backlog
            where subsystem collate "C" = lane.subsystem and subject = lane.subject and priority = lane.priority and taken_at is not null
              and take_number >= clock.oldest_take
            limit 1) is null
        limit 10000));
    return coalesce(cardinality(stale.keys), 0);
end $$;
