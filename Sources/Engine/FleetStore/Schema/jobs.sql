-- The rules that all statements about jobs and job types share, and the triggers of their tables.

-- A cancelled job keeps the time of its end, even if an update clears it. A job that ends without success keeps its position in its group.
create or replace function gaia.keep_end() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    new.finished_at := coalesce(new.finished_at, old.finished_at, now());
    if new.group_name is not null then
        new.group_position := coalesce((select position from gaia.backlog where key = new.key and subsystem = new.subsystem), new.group_position);
    end if;
    return new;
end $$;
create or replace trigger job_end before update on gaia.job
for each row when (new.state in ('cancelled', 'discarded', 'indeterminate') and (new.finished_at is null or new.group_name is not null))
execute function gaia.keep_end();
revoke execute on function gaia.keep_end from public;

-- A deadline starts when a worker first claims the job. So a delay, a pause, a backlog or an upstream job does not use it up. To
-- start it again, as a retry does, clear deadline_at.
create or replace function gaia.start_deadline() returns trigger
language plpgsql as $$
begin
    new.deadline_at := now() + new.deadline;
    new.expires_at := new.deadline_at;
    return new;
end $$;
create or replace trigger job_deadline before insert or update on gaia.job
for each row when (new.deadline is not null and new.deadline_at is null and new.state = 'running')
execute function gaia.start_deadline();
revoke execute on function gaia.start_deadline from public;

-- A time inside a JSON document, in the form of all other times. PostgreSQL would write it in the session's time zone.
create or replace function gaia.time_text(moment timestamptz) returns text
language sql stable as $$ select to_char(moment at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') $$;

-- Adds an error to a job's errors. Of more than 50 it keeps the first 49 and the last: some jobs fail without end, such as one
-- that is throttled every minute, and each update copies them all.
create or replace function gaia.with_error(errors jsonb, error jsonb) returns jsonb
language sql immutable as $$
    select case when jsonb_array_length(errors) < 50 then errors || error else (errors - 1) || error end
$$;

create or replace function gaia.run_hash(the_run text) returns bytea
language sql stable as $$ select sha256(convert_to(the_run, 'UTF8')) $$;

-- Why a job is cancelled with its run, or null. It is strict, so PostgreSQL does not call it for a job without a run.
create or replace function gaia.run_cancel_reason(the_run text, is_cleanup boolean) returns text
language plpgsql stable strict as $$
begin
    return (select reason from gaia.run_cancellation where hash = gaia.run_hash(the_run) and (includes_cleanup or not is_cleanup));
end $$;

-- A command that a person can paste into a shell. It puts one quoted word at each %s, as `ShellCommand` does in Swift.
create or replace function gaia.shell_command(template text, variadic words text[]) returns text
language sql immutable as $$
    select string_agg(case
        when word is null then part
        when word ~ '^[A-Za-z0-9/._:@][A-Za-z0-9/._:@-]*$' and word not like '%.' then part || word
        else case when word not like '-%' then part when part ~ ' --[a-z-]+ $' then rtrim(part) || '=' else part || '-- ' end
            || '''' || replace(word, '''', E'''\\''''') || '''' end, '' order by number)
    from unnest(string_to_array(template, '%s'), words) with ordinality as piece (part, word, number)
$$;

-- The error of a job that ended, or lost its worker, without a report from a handler. `cause` is 'deadline', 'expired', 'step' (a step
-- that must not be repeated has begun), or the job's next state.
create or replace function gaia.error_of(
    the_subsystem text, the_key text, cause text, the_attempt integer, lost_worker bigint, the_run text default null) returns jsonb
language sql stable as $$
    select jsonb_build_object(
        'kind', case cause
            when 'cancelled' then 'cancelled' when 'indeterminate' then 'unsafe' when 'step' then 'unsafe'
            when 'discarded' then 'permanent' when 'deadline' then 'permanent' when 'expired' then 'permanent' else 'transient' end,
        'code', case cause
            when 'cancelled' then 'cancelled' when 'discarded' then 'poison' when 'deadline' then 'deadline'
            when 'expired' then 'expired' when 'step' then 'step.indeterminate' else 'worker-lost' end,
        'message', case cause
            when 'cancelled' then coalesce(
                (select c.reason from gaia.cancellation c where c.subsystem = the_subsystem and c.key = the_key),
                gaia.run_cancel_reason(the_run, false), 'cancelled')
            when 'indeterminate' then
                'its worker was lost while it ran, and the job must not be repeated'
            when 'step' then (
                select format('the step ''%s'' has begun, has no result, and must not be repeated', min(s.name))
                from gaia.step s where s.key = the_key and s.subsystem = the_subsystem and s.state = 'started')
            when 'discarded' then
                'its worker was lost three times, the last time while it ran only this job'
            when 'deadline' then 'the job did not finish before its deadline'
            when 'expired' then 'the job expired before a worker started it'
            else 'its worker was lost while it ran' end,
        'attempt', the_attempt,
        'worker', coalesce((select w.name from gaia.worker w where w.id = lost_worker), ''),
        'at', gaia.time_text(now()))
$$;

-- The advisory locks with two numbers that are held in this database, such as those of workers and of the leader.
create or replace view gaia.advisory_lock as
select pid, classid::bigint as class, objid::bigint as key
from pg_locks
where locktype = 'advisory' and granted and objsubid = 2
  and database = (select oid from pg_database where datname = current_database());

-- Whether an epoch has not ended.
create or replace function gaia.epoch_lives(the_worker bigint, the_epoch integer) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.worker w where w.id = the_worker and w.epoch = the_epoch and w.state <> 'gone');
end $$;

-- Whether a job can start: it is queued, it is due, or its worker was lost.
create or replace function gaia.is_takeable(j gaia.job) returns boolean
language sql stable as $$
    select j.payload_hash is not null and case j.state
        when 'queued' then true
        when 'running' then not gaia.epoch_lives(j.worker, j.epoch)
        else j.finished_at is null and j.not_before <= now() end
$$;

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

-- Whether a worker has ended this epoch itself, when it stopped in order.
create or replace function gaia.has_left(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select exists (select from gaia.worker w where w.id = the_worker and w.epoch = the_epoch + 1 and w.lease_until = w.gone_at)
$$;

-- Whether the end of an epoch was no crash: the worker has left in order, or has begun another epoch.
create or replace function gaia.has_survived(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select gaia.has_left(the_worker, the_epoch) or exists (
        select from gaia.worker w
        where w.id = the_worker and (w.state <> 'gone' and w.epoch > the_epoch or w.epoch > the_epoch + 1))
$$;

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
    finished_at timestamptz, errors jsonb, queued_at timestamptz, started_at timestamptz, aged_from timestamptz)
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
        case when has_started then j.started_at else now() end, coalesce(j.aged_from, now())
    from (
        select *, (free).finished_at is not null as has_ended, j.started_at >= coalesce(j.retried_at, '-infinity') as has_started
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
            finished_at, errors, queued_at, started_at, aged_from) = (
                select * from gaia.claim_of(j, l.worker, l.epoch, l.is_cancelled, lowest_token, l.attempts_max, l.repeatable)),
            alone = l.priority = 2000
        from locked l
        where j.ctid = l.row_id and not l.is_own
        returning l.number, j.key, j.state
    )
    select array_agg(key order by number) into running
    from (select number, key from claimed where state = 'running' union all select number, key from locked where is_own) r;
    return coalesce(running, '{}');
end $$;
revoke execute on function gaia.rescue, gaia.claim_taken from public;

-- It runs with the owner's rights, since a role that can enqueue need not read the backlog.
create or replace function gaia.is_in_backlog(the_subsystem text, the_key text) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (select from gaia.backlog where key = the_key and subsystem = the_subsystem)
$$;

-- Whether another job can have this job's key. A job that was discarded before any worker claimed it has done nothing, so it does not
-- use up its key, unless it still has a place in the backlog. An expired job keeps its key, so that a late repeat does not run.
create or replace function gaia.is_free(j gaia.job) returns boolean
language sql stable as $$
    select j.state = 'discarded' and j.claimed_at is null and not j.is_called and not gaia.is_in_backlog(j.subsystem, j.key)
        and coalesce(j.errors -> -1 ->> 'code', '') not in ('expired', 'cycle')
$$;

-- Deletes the jobs whose keys are free, with their other rows, and does not change any other job. Waiters and signals are deleted too:
-- they are not for the next job with this key. Returns how many jobs were deleted.
-- It runs with the rights of the schema's owner, since every role that can enqueue needs it.
-- It deletes the dependencies of the jobs too.
create or replace function gaia.free_keys(subsystems text[], keys text[]) returns integer
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    the_subsystems text[];
    the_keys text[];
begin
    -- All jobs are locked first, as in all statements: see "The order of locks" in docs/architecture.md.
    select array_agg(l.subsystem), array_agg(l.key) into the_subsystems, the_keys
    from (
        select j.subsystem, j.key
        from unnest(subsystems, keys) as u (subsystem, key)
        join gaia.job j on j.subsystem = u.subsystem and j.key = u.key
        where gaia.is_free(j)
        order by j.subsystem, j.key
        for update of j
    ) l;
    if the_keys is null then
        return 0;
    end if;
    delete from gaia.job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.discarded_job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.cancellation where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.scheduled_job where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.waiter where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.dependency where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    delete from gaia.signal where (subsystem, key) in (select * from unnest(the_subsystems, the_keys));
    return cardinality(the_keys);
end $$;
revoke execute on function gaia.free_keys from public;

-- The next job with this key must not get the old log. It runs once for a statement, since retention deletes thousands of jobs at a time.
create or replace function gaia.delete_logs() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
    delete from gaia.job_log
    where ctid = any (array(
        select l.ctid from gone g, lateral (select ctid from gaia.job_log where key = g.key and subsystem = g.subsystem offset 0) l));
    return null;
end $$;
create or replace trigger job_logs after delete on gaia.job referencing old table as gone
for each statement execute function gaia.delete_logs();
revoke execute on function gaia.delete_logs from public;

-- The subsystems that have queues.
create or replace view gaia.known_subsystem as select name, mode from gaia.subsystem where since is not null;

-- The subsystems of a worker are known as soon as it registers, even if it does not report its types.
create or replace function gaia.note_subsystems() returns trigger
language plpgsql as $$
begin
    insert into gaia.subsystem (name)
    select distinct s from unnest(new.subsystems) s where not exists (select from gaia.known_subsystem where name = s) order by s
    on conflict (name) do update set since = now();
    return null;
end
$$;
create or replace trigger worker_subsystems after insert on gaia.worker
for each row execute function gaia.note_subsystems();
revoke execute on function gaia.note_subsystems from public;

-- Whether the fleet accepts jobs of this type. A subsystem without known types accepts any type. `KnownTypes` in the program
-- follows the same rule. This function and the next two run with the owner's rights, since a role that can enqueue need not read
-- these tables.
create or replace function gaia.takes(the_type text) returns boolean
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
    return exists (select from gaia.job_type t where t.name = the_type)
        or exists (select from gaia.known_subsystem s where s.name = split_part(the_type, '.', 1))
        and not exists (select from gaia.job_type t where split_part(t.name, '.', 1) = split_part(the_type, '.', 1));
end $$;

-- Whether a subsystem is in the mode 'fair'.
create or replace function gaia.is_fair(the_subsystem text) returns boolean
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
    return exists (select from gaia.subsystem where name = the_subsystem and mode = 'fair');
end $$;

-- Why the fleet does not accept a type, and the known type with the most similar name (Levenshtein distance).
create or replace function gaia.type_refusal(the_type text, out cause text, out hint text)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
    the_subsystem constant text := split_part(the_type, '.', 1);
    is_subsystem_known constant boolean := exists (select from gaia.known_subsystem s where s.name = the_subsystem);
    -- A name that differs in more characters is not a typing error.
    fewest integer := least(3, length(the_type) / 4) + 1;
    closest text;
    candidate text;
    previous integer[];
    present integer[];
begin
    for candidate in
        select t.name from gaia.job_type t
        where abs(length(t.name) - length(the_type)) < fewest
        order by t.name collate "C"
        limit 200
    loop
        previous := array(select generate_series(0, length(the_type)));
        for i in 1..length(candidate) loop
            present := array[i];
            for j in 1..length(the_type) loop
                present := present || least(
                    previous[j + 1] + 1, present[j] + 1,
                    previous[j] + (substr(candidate, i, 1) <> substr(the_type, j, 1))::integer);
            end loop;
            previous := present;
            -- The distance can only grow from here.
            exit when (select min(x) from unnest(present) x) >= fewest;
        end loop;
        if previous[length(the_type) + 1] < fewest then
            fewest := previous[length(the_type) + 1];
            closest := candidate;
        end if;
    end loop;
    cause := case when is_subsystem_known then format('no worker has a handler for ''%s''', the_type)
        else format('no queue takes ''%s'': there is no subsystem ''%s''', the_type, the_subsystem) end;
    hint := case
        when closest is not null then format('Did you mean %s?', closest)
        when is_subsystem_known then
            '''gaia types'' lists the known types; a new type is known once a worker that has its handler has started'
        else 'Start a Swift worker that serves it, or add it for workers in other languages: '
            || gaia.shell_command('gaia subsystem add %s --pull', the_subsystem) end;
end
$$;

-- Has the leader publish the job now, or its result if it has ended.
create or replace function gaia.publish_now(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.scheduled_job (subsystem, key, due_at, reason)
    select subsystem, key, now(), case when finished_at is null then 'scheduled' else 'answer' end
    from gaia.job where subsystem = the_subsystem and key = the_key
    on conflict (subsystem, key) do update set due_at = now(), reason = excluded.reason, worker = null, epoch = null;
end $$;
revoke execute on function gaia.publish_now from public;

-- Discards the jobs whose expiry or deadline has passed, whatever they wait for. Jobs that another transaction has locked
-- are left to the next call. Returns how many jobs it has looked at.
create or replace function gaia.expire_jobs(jobs_max integer) returns integer
language plpgsql as $$
declare
    due constant tid[] := array(
        select ctid from gaia.job where expires_at <= now() order by expires_at limit jobs_max for no key update skip locked);
    subsystems text[];
    keys text[];
begin
    with expired as (
        update gaia.job j
        set state = 'discarded', token = token + 1, not_before = null, expires_at = null, finished_at = now(),
            errors = gaia.with_error(
                errors, gaia.error_of(subsystem, key, case when claimed_at is null then 'expired' else 'deadline' end, attempt, null))
        -- A worker ends the job that it runs.
        where ctid = any (due) and finished_at is null and (claimed_at is null or deadline_at <= now() and state <> 'running')
        returning subsystem, key
    )
    select array_agg(subsystem), array_agg(key) into subsystems, keys from expired;
    -- The others have started or ended in time, and leave the index. But an attempt that runs past its deadline may just be ending to wait.
    update gaia.job set expires_at = case when state = 'running' and deadline_at <= now() then now() + interval '10 seconds' end
    where ctid = any (due);
    perform gaia.publish_now(subsystem, key) from unnest(subsystems, keys) as n (subsystem, key) order by subsystem, key;
    return cardinality(due);
end $$;
revoke execute on function gaia.expire_jobs from public;

-- The subsystems that have jobs, with one index lookup for each. With it, a search by key alone can use the primary key.
create or replace recursive view gaia.job_subsystem (name) as
    (select subsystem from gaia.job order by subsystem limit 1)
    union all
    select j.subsystem
    from job_subsystem s
    cross join lateral (select subsystem from gaia.job where subsystem > s.name order by subsystem limit 1) j;
