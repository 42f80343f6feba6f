-- The backlog: how jobs enter and leave it. picking.functions.sql has how they are chosen.
--
--                  ┌─▶ behind ─┐    ┌── away, limited, blocked ◀──┐
--   gaia.admit ────┴───────────┴─▶ ready ── gaia.pick ─▶ taken ── gaia.settle ─▶ deleted
--
-- To pick a row is like delivering a message, and to settle it is like acknowledging that. In between, the worker claims and
-- completes the job as always: gaia.job alone decides who owns a job.
--
-- One transaction at a time changes the backlog of a subsystem, for a whole batch of jobs. So no wake-up is lost, and limits are
-- exact. The holder of that lock never waits for a job's row, and functions that applications call never take it. A statement that
-- calls these functions for several subsystems must do so in the order of their names.

-- Takes that lock, to the end of the transaction. The bytes of the lock class spell "GAIF".
create or replace function gaia.lock_backlog(the_subsystem text) returns gaia.backlog_clock
language plpgsql as $$
declare
    clock gaia.backlog_clock;
begin
    perform pg_advisory_xact_lock(1195460934, hashtext(the_subsystem));
    select * into clock from gaia.backlog_clock where subsystem = the_subsystem;
    if not found then
        insert into gaia.backlog_clock (subsystem) values (the_subsystem) returning * into clock;
    end if;
    return clock;
end $$;

-- Whether the backlog lets an epoch have a job. A job that is there, or belongs to a group, starts only through gaia.pick. With a null
-- worker: whether it lets any worker have the job. It is not stable, so it sees what has changed while the caller waited for the job's lock.
create or replace function gaia.backlog_allows(the_subsystem text, the_key text, the_group text, me bigint, my_epoch integer)
returns boolean
language plpgsql as $$
begin
    return coalesce((
        select b.state = 'taken' and (me is null or b.worker = me and b.epoch = my_epoch)
        from gaia.backlog b where b.key = the_key and b.subsystem = the_subsystem), the_group is null);
end $$;

-- It runs with the owner's rights, since a role that can enqueue need not read the backlog.
create or replace function gaia.is_in_backlog(the_subsystem text, the_key text) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (select from gaia.backlog where key = the_key and subsystem = the_subsystem)
$$;

-- A job that must run alone has 2000, so that it comes first and has a lane of its own.
create or replace function gaia.backlog_priority(j gaia.job) returns smallint
language sql immutable as $$
    select (case when j.crashes >= 2 then 2000 else j.priority end)::smallint
$$;

create or replace function gaia.weight_of(the_subsystem text, the_subject text) returns double precision
language plpgsql stable as $$
begin
    return coalesce((select weight from gaia.subject_weight where subject = the_subject and subsystem = the_subsystem), 1);
end $$;

-- Makes sure that the lanes of these jobs are not empty, if the jobs are ready. Tells the workers, also of jobs that are away.
create or replace function gaia.open_lanes(clock gaia.backlog_clock, keys text[]) returns void
language plpgsql as $$
begin
    if coalesce(keys, '{}') = '{}' then
        return;
    end if;
    if not exists (select from gaia.subsystem where name = clock.subsystem and has_own_choice) then
        insert into gaia.lane as l (subsystem, subject, priority, type, head, pass, charged_at)
        select clock.subsystem, r.subject, r.priority, r.type, r.head, coalesce(s.pass, clock.pass), coalesce(s.charged_at, now())
        from (
            select subject, priority, type, min(turn) as head
            from gaia.backlog
            where key = any (keys) and subsystem = clock.subsystem and state || '' = 'ready'
            group by subject, priority, type
        ) r
        left join lateral (
            select pass, charged_at from gaia.lane
            where subject = r.subject and subsystem = clock.subsystem and priority = r.priority
            limit 1
        ) s on true
        on conflict on constraint lane_pkey do update set head = excluded.head where (l.head <= excluded.head) is not true;
    end if;
    perform pg_notify('gaia_backlog', clock.subsystem);
end $$;

-- Puts stored jobs into the backlog, in this order, if they can start. A job that is there already keeps its place. Returns the keys
-- of the jobs that need no message any more. Jobs that another transaction has locked are left out.
create or replace function gaia.admit(the_subsystem text, keys text[]) returns text[]
language plpgsql as $$
declare
    clock constant gaia.backlog_clock := gaia.lock_backlog(the_subsystem);
    admitted text[];
    due text[];
    cancelled text[];
    changed text[];
    groups text[];
    debounced text[];
begin
    with takeable as materialized (
        select j.*, n.number, not j.is_undoing and (
            exists (select from gaia.cancellation c where c.subsystem = j.subsystem and c.key = j.key offset 0)
            or j.run_reason is not null) as is_cancelled
        from unnest(keys) with ordinality as n (key, number)
        cross join lateral (
            select subsystem, key, type, subject, gaia.backlog_priority(j) as priority, group_name, state,
                least(now(), case when state = 'queued' and claimed_at is null and retried_at is null then nullif(queued_at, '-infinity') end)
                    as ready_at,
                debounce is not null and claimed_at is null and retried_at is null as is_replaceable, is_undoing,
                gaia.run_cancel_reason(run, is_cleanup) as run_reason, least(now(), not_before) as since
            from gaia.job j
            where subsystem = the_subsystem and key = n.key and gaia.is_takeable(j)
            for no key update skip locked
        ) j
    ), entered as (
        insert into gaia.backlog as b (
            subsystem, key, type, subject, priority, group_name, state, position, turn, is_replaceable, ready_at, since)
        select subsystem, key, type, coalesce(subject, ''), priority, group_name,
            case when group_name is null then 'ready' else 'behind' end, place, place, is_replaceable, ready_at, since
        from (
            select *, nextval('gaia.backlog_position') as place from takeable where not is_cancelled or state = 'running' order by number
        ) placed
        on conflict on constraint backlog_pkey do update
        set state = case b.state when 'new' then excluded.state else 'ready' end, priority = excluded.priority, ready_at = now(),
            is_replaceable = b.state = 'new' and excluded.is_replaceable, since = case b.state when 'new' then excluded.since else b.since end
        where b.state in ('new', 'blocked') or b.state = 'away' and b.not_before is null
        returning b.key, b.group_name, b.state, b.is_replaceable
    )
    select array(select key from takeable), array(select key from takeable where state in ('scheduled', 'retrying')),
        array(select key from takeable where is_cancelled), array_agg(key) filter (where state = 'ready'),
        array_agg(group_name) filter (where state = 'behind'), array_agg(key) filter (where is_replaceable)
    into admitted, due, cancelled, changed, groups, debounced
    from entered;

    if due <> '{}' then
        perform gaia.queue_jobs(array_fill(the_subsystem, array[cardinality(due)]), due, has_message => false);
    end if;
    if cancelled <> '{}' then
        perform gaia.cancel(the_subsystem, n.key, coalesce(
            (select reason from gaia.cancellation where subsystem = the_subsystem and key = n.key),
            (select gaia.run_cancel_reason(run, is_cleanup) from gaia.job where subsystem = the_subsystem and key = n.key)), false)
        from unnest(cancelled) as n (key);
    end if;
    if debounced is not null then
        perform gaia.debounce(the_subsystem, groups, debounced), pg_notify('gaia_backlog', the_subsystem);
    end if;
    if groups is not null then
        changed := changed || gaia.advance_groups(the_subsystem, groups);
    end if;
    perform gaia.open_lanes(clock, changed);
    return admitted;
end $$;

-- Ends deliveries. What becomes of each row follows from the state of its job, so a repeat of the call changes nothing. A row counts
-- only if its `taken_at` is the given one. With null, that is a row that nobody has taken: it is removed if its job has ended.
-- - is_published: false has the leader publish the results. Then jobs that another transaction has locked are left to the sweep.
-- - pause: for how long nobody takes a job that could start.
create or replace function gaia.settle(
    the_subsystem text, keys text[], taken_ats timestamptz[], is_published boolean, pause interval default null) returns void
language plpgsql as $$
declare
    clock constant gaia.backlog_clock := gaia.lock_backlog(the_subsystem);
    settled record;
    revived text[];
begin
    with seen as materialized (
        select b.*, j.token, j.worker as owner, j.epoch as owner_epoch, j.new_priority, j.finished_at, j.not_before is null as is_due,
            j.state is not distinct from 'succeeded' as has_succeeded,
            -- The slot was used from the claim to the completion.
            case when j.claimed_at >= b.taken_at then j.claimed_at - b.taken_at else '0' end as idle,
            case when j.state is null or j.finished_at is not null and (b.state = 'replaced' or not j.blocks) then 'deleted'
                when j.finished_at is not null then case when b.state in ('new', 'behind') then 'behind' else 'blocked' end
                when b.state <> 'taken' then b.state
                when j.state = 'running' and gaia.epoch_lives(j.worker, j.epoch) then 'taken'
                when j.not_before > now() or pause is not null then 'away'
                else 'ready' end as becomes
        from unnest(keys, taken_ats) as n (key, taken_at)
        cross join lateral (
            select ctid as row_id, key, subject, priority, group_name, state, position, turn, limit_name, worker, epoch, taken_at
            from gaia.backlog
            where key = n.key and subsystem = the_subsystem and taken_at is not distinct from n.taken_at
            offset 0
        ) b
        left join lateral (
            select state, token, worker, epoch, case when not_before > now() then not_before end as not_before, claimed_at, finished_at,
                gaia.backlog_priority(j) as new_priority,
                case when b.group_name is null or state = 'succeeded' then false else gaia.blocks_group(j) end as blocks
            from gaia.job j where subsystem = the_subsystem and key = n.key offset 0
        ) j on true
        where case when is_published or j.state is null then true
            -- A job that was claimed since this statement began has another token.
            else exists (
                select from gaia.job where subsystem = the_subsystem and key = n.key and token = j.token for no key update skip locked) end
    ), deleted as (
        delete from gaia.backlog where ctid = any (array(select row_id from seen where becomes = 'deleted'))
    ), kept as (
        update gaia.backlog b
        set state = s.becomes, priority = s.new_priority, not_before = case when s.becomes = 'away' and s.is_due then now() + pause end,
            worker = case s.becomes when 'taken' then s.owner end, epoch = case s.becomes when 'taken' then s.owner_epoch end,
            request = case s.becomes when 'taken' then '' end, taken_at = case s.becomes when 'taken' then s.taken_at end,
            is_replaceable = false, ready_at = now()
        from seen s
        where b.ctid = s.row_id and s.becomes <> 'deleted'
          and (s.becomes <> s.state or s.becomes = 'taken' and (s.worker, s.epoch) <> (s.owner, s.owner_epoch)
            -- It has ended before its turn. Nothing would remove its row if a later job replaced it.
            or s.finished_at is not null and b.is_replaceable)
    )
    select array_agg(key) filter (where becomes = 'ready' and state = 'taken') as ready,
        array_agg(key) filter (where state = 'taken' and finished_at is not null and not is_published) as unpublished,
        array_agg(group_name) filter (where group_name is not null and becomes in ('deleted', 'behind')) as groups,
        max(token) filter (where group_name is not null and becomes = 'deleted') as token,
        jsonb_object_agg(turn, key) filter (where was_successor and has_succeeded) as replacing,
        array_agg(turn) filter (where was_successor and not has_succeeded) as given_back,
        array_agg(subject) filter (where is_freed) as subjects, array_agg(priority) filter (where is_freed) as priorities,
        array_agg(taken_at) filter (where is_freed) as starts,
        array_agg(least(finished_at, clock_timestamp()) - idle) filter (where is_freed) as ends,
        array_agg(limit_name) filter (where limit_name is not null and becomes <> state) as limit_names
    into settled
    from (
        select *, state = 'taken' and becomes <> 'taken' as is_freed,
            turn <> position and state <> 'replaced' and becomes = 'deleted' as was_successor
        from seen) s;

    if settled.subjects is not null then
        perform gaia.charge(clock, settled.subjects, settled.priorities, settled.starts, settled.ends);
    end if;
    if settled.unpublished is not null then
        perform gaia.publish_now(the_subsystem, key) from unnest(settled.unpublished) as n (key);
    end if;
    if settled.replacing is not null then
        update gaia.backlog set replaced_by = settled.replacing ->> turn::text
        where state = 'replaced' and turn = any (array(select jsonb_object_keys(settled.replacing)::bigint))
          and subsystem || '' = the_subsystem;
        perform gaia.end_replaced(the_subsystem);
    end if;
    if settled.given_back is not null then
        -- Only a success counts for the jobs that were replaced. After any other end they wait again, and the latest replaces the others.
        with changed as (
            update gaia.backlog set state = 'behind', turn = position, is_replaceable = true
            where state = 'replaced' and turn = any (settled.given_back) and subsystem || '' = the_subsystem and replaced_by is null
            returning key
        )
        select array_agg(key) into revived from changed;
        perform gaia.debounce(the_subsystem, settled.groups, revived), pg_notify('gaia_backlog', the_subsystem);
    end if;
    if settled.limit_names is not null then
        update gaia.limit_wait set opens_at = paid_until
        where name = any (settled.limit_names) and subsystem || '' = the_subsystem and opens_at > paid_until;
        perform pg_notify('gaia_backlog', the_subsystem);
    end if;
    if settled.groups is not null then
        update gaia.backlog_clock set token = settled.token where subsystem = the_subsystem and token < settled.token;
        settled.ready := settled.ready || gaia.advance_groups(the_subsystem, settled.groups);
    end if;
    perform gaia.open_lanes(clock, settled.ready);
end $$;

-- Adds the time for which deliveries had a slot to the passes of their subjects, and opens lanes that waited for their end. A subject
-- is at most ten minutes of slot time ahead of the others, so a jump of the clock cannot starve it for long.
create or replace function gaia.charge(
    clock gaia.backlog_clock, subjects text[], priorities smallint[], starts timestamptz[], ends timestamptz[]) returns void
language plpgsql as $$
begin
    with used as materialized (
        select subject, gaia.weight_of(clock.subsystem, subject) as weight,
            array_agg(priority) as priorities, array_agg(started) as starts, array_agg(ended) as ends
        from unnest(subjects, priorities, starts, ends) as u (subject, priority, started, ended)
        group by subject
    ), charged as materialized (
        select l.row_id, least(l.pass + t.seconds / u.weight, greatest(l.pass, clock.pass) + 600 / u.weight) as pass
        from used u
        cross join lateral (
            select ctid as row_id, * from gaia.lane
            where subject = u.subject and subsystem = clock.subsystem and (priority = any (u.priorities) or opens_at = 'infinity')
            offset 0
        ) l
        cross join lateral (
            -- This is below 0 if a pick has counted a job that had already ended.
            select coalesce(date_part('epoch', sum(d.ended - greatest(d.started, l.charged_at))), 0) as seconds
            from unnest(u.priorities, u.starts, u.ends) as d (priority, started, ended)
            where d.priority = l.priority
        ) t
        -- A subject whose jobs have all started is not written for a moment of slot time. With many subjects, that is most of them.
        where l.head is not null or l.opens_at = 'infinity' or abs(t.seconds) >= 0.1 * u.weight
    )
    update gaia.lane l set pass = c.pass, opens_at = nullif(l.opens_at, 'infinity') from charged c where l.ctid = c.row_id;
    if gaia.has_limits(clock.subsystem) then
        perform pg_notify('gaia_backlog', clock.subsystem);
    end if;
end $$;

-- The leader's check of a subsystem's backlog. It does for rows what the broker does for the messages of a consumer that has gone, and
-- repairs what a failure has left half done. Returns how many deliveries it has ended.
create or replace function gaia.sweep_backlog(the_subsystem text) returns integer
language plpgsql as $$
declare
    -- A worker claims a job that it has taken, and settles one that it has completed, within this time.
    patience constant interval := '10 seconds';
    hash constant text := md5(
        array(select r::text from gaia.limit_rule r order by name)::text
        || array(select name from gaia.limit_closed where until > now() order by name)::text
        || coalesce(pg_sequence_last_value('gaia.limit_removal'), 0));
    clock gaia.backlog_clock;
    stale record;
    blocked record;
begin
    select * into clock from gaia.backlog_clock where subsystem = the_subsystem;
    select array_agg(key) as keys, array_agg(taken_at) as taken_ats, array_agg(key) filter (where is_lost) as lost into stale
    from (
        select b.key, b.taken_at, j.state = 'running' as is_lost
        from gaia.backlog b
        left join lateral (select * from gaia.job where subsystem = b.subsystem and key = b.key offset 0) j on true
        where b.subsystem = the_subsystem and b.taken_at is not null
          and case when j.state = 'running' then not gaia.epoch_lives(j.worker, j.epoch)
                  -- A worker that has taken a lost job gets the time to claim it.
                  and ((b.worker, b.epoch) = (j.worker, j.epoch) or b.taken_at not between now() - patience and now() + patience
                      or not gaia.epoch_lives(b.worker, b.epoch))
              else not gaia.epoch_lives(b.worker, b.epoch)
                  or greatest(b.taken_at, j.finished_at) not between now() - patience and now() + patience
                      -- An erasure ends a job while its handler still runs. The next job of its group waits for that handler.
                      and not exists (
                        select from gaia.worker w where w.id = b.worker and b.subsystem || '/' || b.key = any (w.not_stopping) offset 0)
              end
        limit 1000
    ) s;
    select array_agg(key) filter (where is_over) as keys, case when count(*) = 1000 then max(position) else 0 end as position into blocked
    from (
        select b.key, b.position,
            (select gaia.blocks_group(j) from gaia.job j where j.subsystem = b.subsystem and j.key = b.key) is not true as is_over
        from gaia.backlog b
        where b.subsystem = the_subsystem and b.state = 'blocked' and b.position > clock.swept_position
        order by b.position
        limit 1000
    ) s;

    clock := gaia.lock_backlog(the_subsystem);
    if stale.lost is not null then
        perform gaia.rescue(the_subsystem, stale.lost);
    end if;
    if stale.keys is not null or blocked.keys is not null then
        perform gaia.settle(the_subsystem, stale.keys || blocked.keys, stale.taken_ats, false);
    end if;
    perform gaia.end_replaced(the_subsystem), gaia.break_group_cycles(the_subsystem);
    if hash is distinct from clock.limits_hash then
        perform gaia.forget_waits(the_subsystem);
    end if;
    update gaia.backlog_clock set limits_hash = hash, swept_position = blocked.position
    where subsystem = the_subsystem and (limits_hash, swept_position) is distinct from (hash, blocked.position);
    -- A subject that has had no jobs for a minute starts again like a new one.
    delete from gaia.lane
    where ctid = any (array(
        select l.ctid from gaia.lane l
        where l.subsystem = the_subsystem and l.head is null and l.charged_at < now() - interval '1 minute'
          and not exists (
            select from gaia.backlog b
            where b.subsystem = l.subsystem and b.subject = l.subject and b.priority = l.priority and b.taken_at is not null offset 0)
        limit 10000));
    return coalesce(cardinality(stale.keys), 0);
end $$;

revoke execute on function gaia.lock_backlog, gaia.open_lanes, gaia.admit, gaia.settle, gaia.charge, gaia.sweep_backlog from public;
