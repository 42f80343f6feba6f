-- How jobs enter the backlog. See picking.functions.sql for how we choose the next ones, and settling.functions.sql for how they leave.
--
--                  ┌─▶ behind ─┐    ┌── away, limited, blocked ◀──┐
--   gaia.admit ────┴───────────┴─▶ ready ── gaia.pick ─▶ taken ── gaia.settle ─▶ deleted
--
-- Picking a row is like delivering a message, and settling it is like acknowledging the message. In between, the worker claims and
-- completes the job as usual: only gaia.job decides who owns a job.
--
-- Each subsystem's backlog has one lock, and a transaction takes it for a whole batch of jobs. So no wake-up is lost, and limits are exact.
-- While we hold that lock, we never wait for a job's row. Functions that applications call never take it. To avoid deadlocks, a statement
-- that calls the functions below for several subsystems must go through them in name order.

create or replace function gaia.backlog_by_key(the_subsystem text, the_key text) returns setof gaia.backlog
language sql stable as $$ select * from gaia.backlog where subsystem = the_subsystem and key = the_key offset 0 $$;

-- Reads a subsystem's row of gaia.backlog_clock. Each pick updates that row, so old versions pile up while an old snapshot is open. The
-- newest is usually last in the index. With `between` instead of `=`, PostgreSQL reads the index backwards and finds that version first.
create or replace function gaia.clock_of(the_subsystem text) returns setof gaia.backlog_clock
language sql stable as $$
    select * from gaia.backlog_clock where subsystem between the_subsystem and the_subsystem order by subsystem desc limit 1
$$;

-- Returns the ready jobs of a lane in the order of their `turn`. It skips any `turn` below `head`.
create or replace function gaia.lane_jobs(
    the_subsystem text, the_subject text, the_priority smallint, the_type text, the_roots text[], head bigint, at_most bigint)
returns table (key text, turn bigint, since timestamptz, ready_at timestamptz)
language sql stable as $$
    select key, turn, since, ready_at from gaia.backlog
    where subsystem collate "C" = the_subsystem and subject = the_subject and priority = the_priority and type = the_type
      and state = 'ready' and roots = the_roots and turn >= head
    order by turn limit at_most
$$;

-- Takes the lock of a subsystem's backlog, until the end of the transaction. The bytes of the lock class spell "GAIF".
create or replace function gaia.lock_backlog(the_subsystem text) returns gaia.backlog_clock
language plpgsql as $$
declare
    clock gaia.backlog_clock;
begin
    perform pg_advisory_xact_lock(1195460934, hashtext(the_subsystem));
    select * into clock from gaia.clock_of(the_subsystem);
    if not found then
        insert into gaia.backlog_clock (subsystem) values (the_subsystem) returning * into clock;
    end if;
    return clock;
end $$;

create or replace function gaia.is_in_backlog(the_subsystem text, the_key text) returns boolean
language sql stable as $$
    select exists (select from gaia.backlog where key = the_key and subsystem = the_subsystem)
$$;

-- After two crashes, a job must run alone. If its worker then dies again, we know that this job is the cause.
create or replace function gaia.must_run_alone(job gaia.job) returns boolean
language sql immutable as $$ select job.crashes >= 2 $$;

-- The priority by which the backlog sorts a job. A job that must run alone starts before all others, so it gets a priority far above
-- those that a producer can set. The number only sorts. To find out whether a job must run alone, read `must_run_alone`.
create or replace function gaia.backlog_priority(job gaia.job, own_priority smallint) returns smallint
language sql immutable as $$ select (case when gaia.must_run_alone(job) then 2000 else own_priority end)::smallint $$;

create or replace function gaia.weight_of(the_subsystem text, the_subject text) returns double precision
language plpgsql stable as $$
begin
    return coalesce((select weight from gaia.subject_weight where subject = the_subject and subsystem = the_subsystem), 1);
end $$;

-- Call this when jobs have become ready, so that gaia.pick finds them. It creates their lanes (per-subject queues), or moves each lane's
-- `head` back to them. It notifies the workers even if no job is ready, because they must also learn when an 'away' job is due.
create or replace function gaia.open_lanes(clock gaia.backlog_clock, keys text[]) returns void
language plpgsql as $$
begin
    if coalesce(keys, '{}') = '{}' then
        return;
    end if;
    -- At a stricter isolation level than 'read committed', `clock` can have an old `generation`, and no pick would find the lanes that we
    -- create with it. So we lock the clock's row: PostgreSQL raises an error if that row has changed since our snapshot.
    if current_setting('transaction_isolation') <> 'read committed' then
        perform from gaia.backlog_clock where subsystem = clock.subsystem for share;
    end if;
    insert into gaia.lane (subsystem, generation, subject, priority, type, roots, must_run_alone, head, pass, charged_at)
    select clock.subsystem, clock.generation, ready.*, coalesce(sibling.pass, clock.pass), coalesce(sibling.charged_at, now())
    from (
        select subject, priority, type, roots, bool_or(must_run_alone), min(turn) filter (where state = 'ready') as head
        from gaia.backlog where key = any (keys) and subsystem = clock.subsystem
        group by subject, priority, type, roots having bool_or(state = 'ready')
    ) ready
    left join lateral (
        select pass, charged_at from gaia.lane
        where subject = ready.subject and subsystem = clock.subsystem and generation = clock.generation and priority = ready.priority
        limit 1
    ) sibling on true
    on conflict on constraint lane_pkey do update set head = excluded.head where (lane.head <= excluded.head) is not true;
    perform pg_notify('gaia_backlog', clock.subsystem);
end $$;

-- Gives locked jobs their rows in the backlog, for gaia.admit. `places` has their ctids. Returns the keys of the jobs that must be
-- cancelled, that are ready, and that are debounced, and the groups that a job has joined.
create or replace function gaia.enter_backlog(
    the_subsystem text, places tid[], out cancelled text[], out ready text[], out groups text[], out debounced text[])
language plpgsql as $$
begin
    with takeable as materialized (
        select job.*, given.number
        from unnest(places) with ordinality as given (row_id, number)
        cross join lateral (
            select key, type, subject, gaia.backlog_priority(job, coalesce(priority, 0::smallint)) as priority, gaia.must_run_alone(job),
                group_name, state, least(now(), not_before) as since,
                least(now(), case when state = 'queued' and claimed_at is null and retried_at is null
                    then nullif(queued_at, '-infinity') end) as ready_at,
                debounce is not null and claimed_at is null and retried_at is null as is_replaceable,
                undo_reason is null and coalesce(
                    (select reason from gaia.cancellation where subsystem = the_subsystem and key = job.key), cancel_reason) is not null
                    as is_cancelled
            from gaia.job left join lateral (
                select priority, group_name, debounce, undo_reason, cancel_reason
                from gaia.job_order_of(job.subsystem, job.key), gaia.terms_of_start(job.subsystem, job.key)
                where not job.is_plain offset 0) attached on true
            where job.ctid = given.row_id
            offset 0
        ) job
    ), entered as (
        insert into gaia.backlog (
            subsystem, key, type, subject, priority, must_run_alone, group_name, state, position, turn, is_replaceable, ready_at, since)
        select the_subsystem, key, type, coalesce(subject, ''), priority, must_run_alone, group_name,
            case when group_name is null then 'ready' else 'behind' end, place, place, is_replaceable, ready_at, since
        from (
            select *, gaia.next_number('gaia.backlog_position') as place
            from takeable where not is_cancelled or state = 'running' order by number
        ) placed
        on conflict on constraint backlog_pkey do update
        set state = case backlog.state when 'new' then excluded.state else 'ready' end, priority = excluded.priority, ready_at = now(),
            must_run_alone = excluded.must_run_alone, is_replaceable = backlog.state = 'new' and excluded.is_replaceable,
            since = case backlog.state when 'new' then excluded.since else backlog.since end,
            -- An operator can retry a job with another payload.
            roots = case backlog.state when 'blocked' then '{}' else backlog.roots end
        where backlog.state in ('new', 'blocked') or backlog.state = 'away' and backlog.not_before is null
        returning key, group_name, state, is_replaceable
    )
    select array(select key from takeable where is_cancelled), array_agg(key) filter (where state = 'ready'),
        array_agg(group_name) filter (where state = 'behind'), array_agg(key) filter (where is_replaceable)
    into cancelled, ready, groups, debounced
    from entered;
end $$;

-- Adds stored jobs that can start to the backlog, in the order of `keys`. A job that is there already keeps its place. We skip jobs that
-- another transaction has locked. Returns the keys of the jobs that we handled: they no longer need a message in the broker.
create or replace function gaia.admit(the_subsystem text, keys text[]) returns text[]
language plpgsql as $$
declare
    clock constant gaia.backlog_clock := gaia.lock_backlog(the_subsystem);
    admitted text[];
    due text[];
    plain text[];
    places tid[];
    entered record;
begin
    select coalesce(array_agg(key order by number), '{}'), array_agg(row_id order by number),
        array_agg(key) filter (where state in ('scheduled', 'retrying')), array_agg(key) filter (where is_plain)
    into admitted, places, due, plain
    from unnest(keys) with ordinality as given (key, number), lateral (
        select ctid as row_id, state, is_plain from gaia.job
        where subsystem = the_subsystem and key = given.key and gaia.is_takeable(job)
        for no key update skip locked) locked;

    entered := gaia.enter_backlog(the_subsystem, places);
    if due is not null then
        perform gaia.queue_jobs(array_fill(the_subsystem, array[cardinality(due)]), due, has_message => false);
    end if;
    if plain is not null then
        perform gaia.attach(array_fill(the_subsystem, array[cardinality(plain)]), plain);
    end if;
    if entered.cancelled <> '{}' then
        perform gaia.cancel(the_subsystem, given.key, coalesce(
            (select reason from gaia.cancellation_by_key(the_subsystem, given.key)),
            (select cancel_reason from gaia.job_by_key(the_subsystem, given.key) job, gaia.terms_of_start(job.subsystem, job.key))), false)
        from unnest(entered.cancelled) as given (key);
    end if;
    if entered.debounced is not null then
        perform gaia.debounce(the_subsystem, entered.groups, entered.debounced), pg_notify('gaia_backlog', the_subsystem);
    end if;
    if entered.groups is not null then
        entered.ready := entered.ready || gaia.advance_groups(the_subsystem, entered.groups);
    end if;
    perform gaia.open_lanes(clock, entered.ready);
    return admitted;
end $$;

-- Puts the jobs that `SQL.storeJobs` has just stored in this transaction into the backlog, in order of arrival, and returns how many.
-- Delayed jobs are scheduled instead. If a message repeats a job but has another reply address, that address gets the result too.
create or replace function gaia.admit_stored(subsystems text[], keys text[], reply_tos text[], correlation_ids text[]) returns integer
language plpgsql as $$
declare
    -- Each member lists positions in the arguments, or is null if there are none.
    stored record;
    batch record;
    admitted integer := 0;
begin
    select array_agg(number::integer) as jobs, array_agg(number::integer) filter (where finished_at is not null) as ended,
        array_agg(number::integer) filter (where not_before > now() and finished_at is null) as delayed,
        array_agg(number::integer) filter (where given.reply_to is not null and (given.reply_to, coalesce(given.correlation_id, key))
            is distinct from (job.reply_to, coalesce(job.correlation_id, key))) as repeats
    into stored
    from unnest(subsystems, keys, reply_tos, correlation_ids) with ordinality as given (subsystem, key, reply_to, correlation_id, number)
    cross join lateral (
        -- The test of `xmin` keeps only the jobs that this transaction has inserted or updated. None of them is plain.
        select reply_to, correlation_id, finished_at, not_before from gaia.job
        where subsystem = given.subsystem and key = given.key and xmin = pg_current_xact_id_if_assigned()::xid limit 1
    ) job;

    if stored.delayed is not null then
        -- The times are a microsecond apart, so that the leader stages jobs with the same delay in the order of their arrival.
        insert into gaia.scheduled_job (subsystem, key, due_at, reason)
        select subsystem, key, not_before + number * interval '1 microsecond', 'scheduled'
        from unnest(stored.delayed) number, gaia.job_by_key(subsystems[number], keys[number])
        order by subsystem, key
        on conflict (subsystem, key) do update set due_at = excluded.due_at, reason = excluded.reason;
        -- Reserve a delayed job's place in its group now, so that later jobs cannot overtake it.
        perform gaia.reserve_places(array_agg(subsystems[number] order by number), array_agg(keys[number] order by number))
        from unnest(stored.jobs) number;
    end if;
    if stored.ended is not null then
        -- A job about an erased person ends as soon as it is stored. No worker will run it, so we tell the leader to publish its result.
        perform gaia.publish_now(subsystems[number], keys[number]) from unnest(stored.ended) number;
    end if;
    if stored.repeats is not null then
        insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
        select subsystems[number], keys[number], reply_tos[number], coalesce(correlation_ids[number], keys[number])
        from unnest(stored.repeats) number
        order by 1, 2
        on conflict do nothing;
    end if;

    -- Other workers can hold the lock of a backlog for longer than the usual timeout (`SQL.impatient`).
    perform set_config('lock_timeout', '1s', true);
    for batch in
        select subsystem, array_agg(key order by number) as keys
        from unnest(subsystems, keys) with ordinality as given (subsystem, key, number)
        where number = any (stored.jobs)
        group by subsystem order by subsystem
    loop
        admitted := admitted + cardinality(gaia.admit(batch.subsystem, batch.keys));
    end loop;
    return admitted;
end $$;
