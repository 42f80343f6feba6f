-- What a claim writes, and what becomes of a job whose worker was lost.

-- How many workers the job has taken down, including the one that was just lost. Only workers count that were lost while they ran
-- the job and have begun no epoch since. A worker that was only cut off comes back, and its job is not to blame.
create or replace function gaia.crashes_of(j gaia.job) returns smallint
language sql stable as $$
    select (
        case when gaia.has_survived(j.worker, j.epoch) then 0 else 1 end
        + case when j.crashes = 0 then 0 else least(j.crashes, (
            select count(*)
            from jsonb_array_elements(j.errors) e
            where e ? 'lost' and not gaia.has_survived(
                split_part(e ->> 'lost', '/', 1)::bigint, split_part(e ->> 'lost', '/', 2)::integer))) end)::smallint
$$;

-- The rule for lost workers: a running job after it was taken from its epoch. It is queued, and the attempt does not count. But it ends
-- if it or a step that has begun must not be repeated, or if its worker died while it ran alone. A request to cancel it does not change that.
-- is_own: the epoch lives and claims the job again, because the answer to its claim was lost. So the job has not run.
create or replace function gaia.without_owner(j gaia.job, is_own boolean) returns gaia.job
language plpgsql stable as $$
begin
    j.state := case
        when j.steps_started > 0 then 'indeterminate'
        when is_own and (j.repeatable or not gaia.may_have_ended(j.token)) then 'queued'
        when not j.repeatable then 'indeterminate'
        when j.alone and not gaia.has_survived(j.worker, j.epoch) then 'discarded'
        else 'queued' end;
    if not is_own then
        j.crashes := gaia.crashes_of(j);
    end if;
    if j.state <> 'queued' or not (is_own or gaia.has_left(j.worker, j.epoch)) then
        j.errors := gaia.with_error(j.errors, gaia.error_of(
            j.subsystem, j.key, case when j.steps_started > 0 then 'step' else j.state end, j.attempt, j.worker)
            -- For gaia.crashes_of.
            || jsonb_build_object('lost', j.worker || '/' || j.epoch));
    end if;
    if j.state = 'queued' then
        j.attempt := j.attempt - 1;
    else
        j.finished_at := now();
    end if;
    return j;
end $$;

-- Applies that rule now, to those of these jobs whose epoch has ended, and then the requests to cancel them. Otherwise the next claim
-- does both. Returns their keys. Jobs that another transaction has locked are left out. The caller sees to it that the queued ones are
-- delivered again.
create or replace function gaia.rescue(the_subsystem text, keys text[]) returns text[]
language plpgsql as $$
declare
    rescued text[];
    ended text[];
begin
    with changed as (
        update gaia.job j
        set (state, attempt, token, crashes, alone, finished_at, errors) = (
            select r.state, r.attempt, r.token + (r.state <> 'queued')::integer, r.crashes, false, r.finished_at, r.errors
            from gaia.without_owner(j, false) r)
        where j.ctid = any (array(
            select lost.ctid
            from unnest(keys) as n (key)
            cross join lateral (
                select ctid from gaia.job l
                where subsystem = the_subsystem and key = n.key and state = 'running' and gaia.is_takeable(l)
                for no key update skip locked
            ) lost))
        returning j.key, j.state
    )
    select coalesce(array_agg(key), '{}'), array_agg(key) filter (where state <> 'queued') into rescued, ended from changed;
    perform gaia.publish_now(the_subsystem, key) from unnest(ended) as n (key);
    perform gaia.cancel(the_subsystem, n.key, c.reason, false)
    from unnest(rescued) as n (key)
    cross join lateral (select reason from gaia.cancellation where subsystem = the_subsystem and key = n.key offset 0) c;
    return rescued;
end $$;

-- Each claim in a group gets a higher token than this. So tokens rise across the jobs of a group.
create or replace function gaia.group_token(the_subsystem text) returns bigint
language plpgsql stable as $$
begin
    return (select token from gaia.backlog_clock where subsystem = the_subsystem);
end $$;

-- The time in a message, which is from the clock of its producer or the broker. One that cannot be right counts as none.
create or replace function gaia.publish_time(sent timestamptz) returns timestamptz
language sql stable as $$
    select case when now() - sent between interval '-1 second' and interval '90 days' then least(sent, now()) else '-infinity' end
$$;

-- For a job's first attempt: how many microseconds the job has waited. Without a publish time, only its time in the ledger is known.
create or replace function gaia.first_wait(created timestamptz, queued timestamptz, started timestamptz, claimed timestamptz)
returns bigint
language sql immutable as $$
    select case when started = claimed then
        (date_part('epoch', started - case when isfinite(queued) then queued else nullif(created, started) end) * 1e6)::bigint end
$$;

-- What a claim writes into a stored job that can start. The job ends instead if gaia.without_owner ends it, if there is a request to
-- cancel it or its run, or if its deadline or its expiry has passed. It also ends if an earlier attempt has left a step that must not be
-- repeated without a result. PostgreSQL inlines this function, so keep it one stable SQL statement.
create or replace function gaia.claim_of(
    j gaia.job, me bigint, my_epoch integer, is_cancelled boolean, lowest_token bigint, type_attempts_max integer, is_repeatable boolean)
returns table (
    state text, attempt integer, attempts_max integer, token bigint, worker bigint, epoch integer, claimed_at timestamptz,
    due_at timestamptz, not_before timestamptz, message_seen_at timestamptz, repeatable boolean, crashes smallint,
    finished_at timestamptz, errors jsonb, queued_at timestamptz, started_at timestamptz, aged_from timestamptz, deadline_at timestamptz,
    expires_at timestamptz)
language sql stable as $$
    select case when has_ended then (free).state when cause = 'cancelled' then cause when cause in ('deadline', 'expired') then 'discarded'
            when cause = 'step' then 'indeterminate' else 'running' end,
        (free).attempt + (not has_ended and cause is null)::integer,
        case j.attempts_max when 0 then type_attempts_max else j.attempts_max end,
        greatest(j.token + 1, lowest_token, case when j.group_name is not null then gaia.group_token(j.subsystem) + 1 end),
        me, my_epoch, now(), coalesce(j.due_at, case when j.claimed_at is null then j.not_before end), null::timestamptz,
        null::timestamptz, is_repeatable, (free).crashes, case when has_ended or cause is not null then now() end,
        case when has_ended or cause is null then (free).errors
            else gaia.with_error((free).errors, gaia.error_of(j.subsystem, j.key, cause, (free).attempt, null, j.run)) end,
        case when has_started or j.retried_at is null and j.queued_at is not null then j.queued_at
            else least(greatest(j.created_at, j.retried_at, coalesce(j.due_at, j.not_before)), now()) end,
        case when has_started then j.started_at else now() end, coalesce(j.aged_from, now()),
        coalesce(j.deadline_at, new_deadline), coalesce(new_deadline, j.expires_at)
    from (
        select *, (free).finished_at is not null as has_ended, j.started_at >= coalesce(j.retried_at, '-infinity') as has_started,
            case when j.deadline_at is null and (free).finished_at is null and cause is null then now() + j.deadline end as new_deadline
        from (
            select case when j.state = 'running' then gaia.without_owner(j, j.worker = me and j.epoch = my_epoch) else j end as free,
                case when j.steps_started > 0 then 'step'
                    when not j.is_undoing and (is_cancelled or gaia.run_cancel_reason(j.run, j.is_cleanup) is not null) then 'cancelled'
                    when j.deadline_at <= now() then 'deadline'
                    when j.expires_at <= now() and j.claimed_at is null then 'expired' end as cause
            offset 0
        ) f
    ) f
$$;

-- Claims the jobs of 'taken' rows of the backlog, each for the epoch that has taken it. This is `SQL.claim` for remote workers. Returns
-- the keys of the jobs that this epoch runs now, in the given order; a repeat of the call changes nothing. The caller settles the other
-- rows: their jobs have ended, cannot start, or are locked by another transaction. A job of priority 2000 counts as running alone.
-- - attempts_max: for jobs that have none, if gaia.job_type does not have their type.
-- - repeatable: false if no job of the subsystem can be repeated.
create or replace function gaia.claim_taken(
    the_subsystem text, keys text[], attempts_max integer default 10, repeatable boolean default true) returns text[]
language plpgsql as $$
#variable_conflict use_column
declare
    lowest_token constant bigint := gaia.token_floor();
    running text[];
begin
    with taken as materialized (
        select n.number, n.key, b.*
        from unnest(keys) with ordinality as n (key, number)
        cross join lateral (
            select worker, epoch, type, priority from gaia.backlog
            where key = n.key and subsystem = the_subsystem and state || '' = 'taken'
            offset 0
        ) b
    ), locked as materialized (
        select t.*, j.*, exists (
            select from gaia.cancellation c where c.subsystem = the_subsystem and c.key = t.key offset 0) as is_cancelled,
            coalesce(known.attempts_max, claim_taken.attempts_max, 10) as attempts_max,
            claim_taken.repeatable is not false and known.repeatable is not false as repeatable
        from taken t
        cross join lateral (
            select ctid as row_id, state = 'running' and worker = t.worker and epoch = t.epoch as is_own
            from gaia.job j
            where subsystem = the_subsystem and key = t.key
              and (gaia.is_takeable(j) or state = 'running' and worker = t.worker and epoch = t.epoch)
            for no key update skip locked
        ) j
        left join lateral (select attempts_max, repeatable from gaia.job_type where name = t.type offset 0) known on true
        where (t.worker, t.epoch) not in (
            select * from (select distinct worker, epoch from taken offset 0) e where not gaia.epoch_lives(e.worker, e.epoch))
    ), claimed as (
        update gaia.job j
        set (state, attempt, attempts_max, token, worker, epoch, claimed_at, due_at, not_before, message_seen_at, repeatable, crashes,
            finished_at, errors, queued_at, started_at, aged_from, deadline_at, expires_at) = (
                select * from gaia.claim_of(j, l.worker, l.epoch, l.is_cancelled, lowest_token, l.attempts_max, l.repeatable)),
            alone = l.priority = 2000, waits_for = null
        from locked l
        where j.ctid = l.row_id and not l.is_own
        returning l.number, j.key, j.state
    )
    select array_agg(key order by number) into running
    from (select number, key from claimed where state = 'running' union all select number, key from locked where is_own) r;
    return coalesce(running, '{}');
end $$;

revoke execute on function gaia.rescue, gaia.claim_taken from public;
