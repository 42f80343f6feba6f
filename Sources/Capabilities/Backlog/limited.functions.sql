-- A job that has to wait for a rate or concurrency limit waits in the backlog, so that it does not occupy a worker's slot.
--
-- gaia.pick applies the limits `subsystem.SUBSYSTEM`, `type.TYPE` and `subject.SUBSYSTEM.SUBJECT` itself. A job needs no permit for them:
-- its row in the backlog counts against their concurrency while it is 'taken'.
--
-- Handlers cannot ask for those names, only for all others: see Limits/limits.functions.sql. If a handler finds a limit used up, its job
-- becomes 'limited'. Such jobs become ready again as fast as the limit allows, and their handlers ask again.

-- Whether gaia.pick has a limit to apply in this subsystem.
create or replace function gaia.has_limits(the_subsystem text) returns boolean
language plpgsql stable as $$
declare
    pattern constant pg_catalog.text := format('^(subsystem|type|subject)\.(\*$|%s($|\.))', the_subsystem);
begin
    -- The `between` only lets PostgreSQL use the index: every name that matches the pattern is in that range.
    return exists (select from gaia.limit_rule where name between 'sub' and 'typf' and name ~ pattern)
        or exists (select from gaia.limit_closed where name between 'sub' and 'typf' and name ~ pattern and until > now());
end $$;

-- Whether all jobs of a subsystem go through the backlog. If not, a job enters the backlog only when it has to wait there.
create or replace function gaia.uses_backlog(the_subsystem text) returns boolean
language sql stable as $$
    select exists (select from gaia.subsystem where name = the_subsystem and mode = 'fair') or gaia.has_limits(the_subsystem)
        or exists (select from gaia.queues_to_store() where subsystem = the_subsystem)
$$;

-- Builds a limit's name: `type.TYPE` if a type is given, `subject.SUBSYSTEM.SUBJECT` if a subject is, and otherwise `subsystem.SUBSYSTEM`.
create or replace function gaia.limit_name(the_subsystem text, the_type text, the_subject text) returns text
language sql immutable as $$
    select coalesce('type.' || the_type, 'subject.' || the_subsystem || '.' || the_subject, 'subsystem.' || the_subsystem)
$$;

-- The names of the limits that a job counts against when it starts. The subject is empty if the job has none.
create or replace function gaia.limits_of_job(the_subsystem text, the_type text, the_subject text) returns table (name text)
language sql immutable as $$
    select gaia.limit_name(the_subsystem, scope.type, scope.subject)
    from (values (null, null), (the_type, null), (null, the_subject)) as scope (type, subject)
    where scope.subject is distinct from ''
$$;

-- Returns how many more jobs can start now under the limit of the type, or else of the subject, or, if both are null, of the subsystem.
-- If none can, `opens_at` says when to try again. It is 'infinity' if a running job must end first.
create or replace function gaia.limit_room(the_subsystem text, the_type text, the_subject text, out room integer, out opens_at timestamptz)
language plpgsql as $$
declare
    the_name constant text := gaia.limit_name(the_subsystem, the_type, the_subject);
    moment constant timestamptz := clock_timestamp();
    rule record;
    bucket gaia.limit_bucket;
    units double precision;
    running bigint;
begin
    room := 1000000;
    if the_subject = '' then
        return;
    end if;
    select * into rule from gaia.limit_of(the_name);
    if rule.closed_until is not null then
        select 0, rule.closed_until into room, opens_at;
        return;
    end if;
    if rule.rate is not null then
        select * into bucket from gaia.limit_bucket where name = the_name;
        units := gaia.bucket_units(bucket.ahead, bucket.at, rule.rate, rule.burst, moment);
        if units < 1 - 1e-6 then
            select 0, moment + (1 - units) / rule.rate * interval '1 second' into room, opens_at;
            return;
        end if;
        room := least(room, floor(units + 1e-6));
    end if;
    if rule.concurrency is not null then
        if the_subject is null then
            select count(*) into running from gaia.backlog
            where subsystem collate "C" = the_subsystem and taken_at is not null and type = coalesce(the_type, type);
        else
            select count(*) into running from gaia.backlog
            where subsystem collate "C" = the_subsystem and taken_at is not null and subject = the_subject;
        end if;
        room := greatest(0, least(room, rule.concurrency - running));
        opens_at := case room when 0 then 'infinity'::timestamptz end;
    end if;
end $$;

-- Spends one unit for each given job from the rate limits of its subsystem, its type and its subject. A job that was
-- cancelled while it waited can still be picked, but it will not run, so it spends nothing. A refund gives the units back.
create or replace function gaia.spend_limits(the_subsystem text, keys text[], is_refund boolean default false) returns void
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
begin
    -- This locks the buckets in the same order as gaia.limit_take.
    perform gaia.spend_units(spent.name, rule.name, rule.rate, rule.burst,
        case when is_refund then 0 else spent.units end, case when is_refund then spent.units else 0 end, moment)
    from (
        select applied.name, count(*) as units
        from gaia.backlog entry, gaia.limits_of_job(the_subsystem, entry.type, entry.subject) applied
        where entry.key = any (keys) and entry.subsystem = the_subsystem and gaia.is_unfinished(entry.subsystem, entry.key)
        group by applied.name
    ) spent, gaia.limit_of(spent.name) rule
    where rule.rate is not null
    order by spent.name;
end $$;

-- Makes jobs wait in the backlog because their handlers found a limit used up. The caller must have ended their attempts in this
-- transaction. A job that came from the backlog keeps its place there.
create or replace function gaia.await_limits(
    the_subsystem text, keys text[], names text[], amounts double precision[], pauses interval[]) returns void
language plpgsql as $$
declare
    admitted constant text[] := gaia.admit(the_subsystem, keys);
    soon constant timestamptz := clock_timestamp() + interval '100 milliseconds';
    ready text[];
begin
    -- A job's deadline starts at its first claim. If that attempt has just hit a limit, we clear the deadline, so the wait does not count.
    update gaia.job_deadline timing set deadline_at = null
    where key = any (admitted) and subsystem = the_subsystem
      and deadline_at = deadline + (select claimed_at from gaia.job_by_key(timing.subsystem, timing.key));
    perform gaia.settle(the_subsystem, array_agg(entry.key), array_agg(entry.taken_at), false)
    from unnest(admitted) as given (key), gaia.backlog_by_key(the_subsystem, given.key) entry where entry.state = 'taken';
    ready := array(
        select entry.key from unnest(keys) as given (key), gaia.backlog_by_key(the_subsystem, given.key) entry where entry.state = 'ready');
    update gaia.backlog
    set state = 'limited', limit_name = names[array_position(keys, key)], units = greatest(amounts[array_position(keys, key)], 0)
    where key = any (ready) and subsystem = the_subsystem;
    insert into gaia.limit_wait as wait (subsystem, name, opens_at, paid_until)
    select the_subsystem, name, retry_at, retry_at
    from (
        -- An operator may have opened or raised the limit since the worker computed its pause. Nothing would end that pause early. So we
        -- wait at most ten seconds longer than the limit requires now.
        select wanted.name, greatest(soon, now() + least(wanted.pause, '1 day', interval '10 seconds' + greatest(
            rule.closed_until - now(),
            least(coalesce((wanted.units + in_advance.units) / rule.rate, 0), 86400) * interval '1 second'))) as retry_at
        from (
            select name, min(pause) as pause, max(units) as units
            from unnest(keys, names, amounts, pauses) as given (key, name, units, pause) where key = any (ready) group by name
        ) wanted, gaia.limit_of(wanted.name) rule, lateral (
            select greatest(0, -min(gaia.bucket_units(ahead, at, rule.rate, rule.burst, now()))) as units
            from gaia.limit_bucket where name = wanted.name
        ) in_advance
    ) timed
    -- On a conflict, other jobs already wait for this limit. If the limit has a rule, we check it soon, and gaia.release_limited computes
    -- the real wait from that rule. If it has none, we use the pause that the handler asked for.
    on conflict on constraint limit_wait_pkey do update
    set opens_at = greatest(
        wait.paid_until, case when (select name from gaia.limit_of(wait.name)) is null then excluded.opens_at else soon end);
    perform pg_notify('gaia_backlog', the_subsystem);
end $$;

-- Chooses up to `room` jobs of one priority that wait for a limit, taking one from each subject in rotation. For a rate limit, it stops
-- once their units exceed `credit`, and counts at most `units_max` for each job. For other limits, both of those parameters are null.
create or replace function gaia.next_limited(
    wait gaia.limit_wait, the_priority smallint, paused text[], room integer, credit double precision, units_max double precision,
    out keys text[], out total_units double precision, out last_subject text)
language plpgsql stable as $$
declare
    -- List the subjects with waiting jobs, one index lookup each. Start after the subject that was served last, and wrap around.
    subjects constant text[] := array(
        with recursive served (subject, number) as (
            select wait.last_subject, 0
            union all
            select coalesce(
                (select subject from gaia.backlog
                    where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and priority = the_priority
                      and subject > previous.subject and type <> all (paused)
                    order by subject limit 1),
                (select subject from gaia.backlog
                    where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and priority = the_priority
                      and type <> all (paused)
                    order by subject limit 1)), previous.number + 1
            from served previous where previous.number < least(room, 100)
        )
        select subject from served where number > 0 group by subject order by min(number));
begin
    select array_agg(key), sum(units), (array_agg(subject order by place desc))[1] into keys, total_units, last_subject
    from (
        select entry.*, row_number() over line as place, sum(entry.units) over line - entry.units as units_before
        from unnest(subjects) with ordinality as served (subject, number), lateral (
            select key, subject, least(units, units_max) as units, row_number() over (order by turn) as round
            from gaia.backlog
            where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and priority = the_priority
              and subject = served.subject and type <> all (paused)
            order by turn
            limit ceil(room::float8 / cardinality(subjects))
        ) entry
        window line as (order by entry.round, served.number)
    ) in_line
    where place <= room and coalesce(units_before <= credit, true);
end $$;

-- Sets as many waiting jobs to 'ready' as their limit allows, the highest priority first, and returns their keys. We skip jobs of paused
-- types, because they cannot start and would crowd out the others. The caller has locked the backlog.
create or replace function gaia.release_limited(wait gaia.limit_wait) returns text[]
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
    paused constant text[] := array(select scope from gaia.pause);
    top_priority smallint;
    rule record;
    room integer := 1000;
    credit double precision;
    keys text[];
    total_units double precision;
begin
    select priority into top_priority from gaia.backlog
    where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and type <> all (paused)
    order by priority desc limit 1;
    if not found and not exists (
        select from gaia.backlog where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited') then
        -- `subsystem || ''` keeps PostgreSQL from using the index limit_wait_due instead of the primary key.
        delete from gaia.limit_wait where name = wait.name and subsystem || '' = wait.subsystem;
        return null;
    end if;
    select * into rule from gaia.limit_of(wait.name);
    if rule.concurrency is not null then
        -- Jobs that we released earlier will need permits too, so subtract them. One count per state: `state in (…)` would read all rows.
        room := least(room, rule.concurrency - (
            select sum(counted.jobs) from (values ('ready'), ('taken')) as released (state), lateral (
                select count(*) as jobs from gaia.backlog
                where limit_name = wait.name and subsystem = wait.subsystem and state = released.state
                  and (released.state = 'taken' or type <> all (paused))) counted));
    end if;
    if rule.closed_until is not null or room <= 0 or top_priority is null then
        wait.opens_at := coalesce(rule.closed_until, moment + interval '1 second');
    else
        if rule.rate is not null then
            -- Handlers spend the real units later. To release jobs at the limit's rate, we keep our own token bucket. It is empty at
            -- `paid_until`. `credit` is its level. We always release one job more than the credit covers, so its size is the burst minus 1.
            credit := gaia.bucket_units(0, wait.paid_until, rule.rate, rule.burst - 1, moment);
            room := least(room, floor(credit) + 1);
        end if;
        -- A job can ask for a huge number of units and never spend them. So we count at most the burst plus a minute's units for each job.
        select * into keys, total_units, wait.last_subject
        from gaia.next_limited(wait, top_priority, paused, room, credit, rule.burst + 60 * rule.rate);
        update gaia.backlog set state = 'ready', ready_at = now() where key = any (keys) and subsystem = wait.subsystem;
        wait.paid_until := moment + least(coalesce((total_units - credit) / rule.rate, 0), 86400) * interval '1 second';
        wait.opens_at := wait.paid_until;
    end if;
    update gaia.limit_wait set opens_at = wait.opens_at, paid_until = wait.paid_until, last_subject = wait.last_subject
    where name = wait.name and subsystem || '' = wait.subsystem;
    return keys;
end $$;

-- Call this if the limits have changed, or the clock was set back. The next pick then computes again when the waiting jobs can start.
create or replace function gaia.forget_waits(the_subsystem text) returns void
language plpgsql as $$
begin
    update gaia.lane set opens_at = null where subsystem = the_subsystem and opens_at is not null;
    update gaia.limit_wait set opens_at = now(), paid_until = least(paid_until, now()) where subsystem = the_subsystem;
    perform pg_notify('gaia_backlog', the_subsystem);
end $$;
