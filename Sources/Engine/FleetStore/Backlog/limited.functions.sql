-- Jobs that wait for a limit do so in the backlog, where they hold no slot.
--
-- gaia.pick applies the limits `subsystem.SUBSYSTEM`, `type.TYPE` and `subject.SUBSYSTEM.SUBJECT` itself. All others are asked for by
-- handlers: see limits.functions.sql. A job whose handler finds one used up becomes 'limited'. Such jobs become ready again as fast as the limit
-- allows, and their handlers ask again.

-- A name and the patterns that match it, in their order of precedence.
create or replace function gaia.limit_patterns(of_name text) returns text[]
language sql immutable as $$
    select of_name || array(
        select array_to_string(parts[:n], '.') || '.*'
        from string_to_array(of_name, '.') parts, generate_series(cardinality(parts) - 1, 1, -1) n)
$$;

-- The rule that applies to a name, all null if there is none, and until when the name is closed.
create or replace function gaia.limit_of(of_name text) returns table (
    name text, rate double precision, burst double precision, concurrency integer, closed_until timestamptz)
language plpgsql stable rows 1 as $$
declare
    patterns constant text[] := gaia.limit_patterns(of_name);
begin
    select r.name, r.rate, greatest(r.burst, 1), r.concurrency into name, rate, burst, concurrency
    from gaia.limit_rule r where r.name = any (patterns) order by array_position(patterns, r.name) limit 1;
    closed_until := (select max(c.until) from gaia.limit_closed c where c.name = any (patterns) and c.until > clock_timestamp());
    return next;
end $$;

-- Whether gaia.pick has a limit to apply in this subsystem.
create or replace function gaia.has_limits(the_subsystem text) returns boolean
language plpgsql stable as $$
declare
    pattern constant text := format('^(subsystem|type|subject)\.(\*$|%s($|\.))', the_subsystem);
begin
    return exists (select from gaia.limit_rule where name between 'sub' and 'typf' and name ~ pattern)
        or exists (select from gaia.limit_closed where name between 'sub' and 'typf' and name ~ pattern and until > now());
end $$;

-- The subsystems whose messages must be in the ledger before a bulk action can count: at least those that were sent before `cutoff`.
create or replace view gaia.unread_queue as
select unnest(unread) as subsystem, cutoff from gaia.bulk_action where has_rows and state = 'counting';

-- Whether all jobs of a subsystem go through the backlog. In other subsystems only those do that have to wait there.
create or replace function gaia.uses_backlog(the_subsystem text) returns boolean
language sql stable as $$
    select exists (select from gaia.subsystem where name = the_subsystem and mode = 'fair') or gaia.has_limits(the_subsystem)
        or exists (select from gaia.unread_queue where subsystem = the_subsystem)
$$;

-- The name of the limit of a subsystem, or of one of its types or subjects.
create or replace function gaia.limit_name(the_subsystem text, the_type text, the_subject text) returns text
language sql immutable as $$
    select coalesce('type.' || the_type, 'subject.' || the_subsystem || '.' || the_subject, 'subsystem.' || the_subsystem)
$$;

-- How many more jobs that limit lets start now. If none: when it has room again, or 'infinity' if a job must end first.
create or replace function gaia.limit_room(the_subsystem text, the_type text, the_subject text, out room integer, out opens_at timestamptz)
language plpgsql as $$
declare
    the_name constant text := gaia.limit_name(the_subsystem, the_type, the_subject);
    moment constant timestamptz := clock_timestamp();
    rule record;
    units double precision;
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
        units := least(rule.burst, (
            select (greatest(0, date_part('epoch', moment - b.at)) - b.ahead) * rule.rate from gaia.limit_bucket b where b.name = the_name));
        if units < 1 - 1e-6 then
            select 0, moment + (1 - units) / rule.rate * interval '1 second' into room, opens_at;
            return;
        end if;
        room := least(room, floor(units + 1e-6));
    end if;
    if rule.concurrency is not null then
        room := greatest(0, least(room, rule.concurrency - case when the_subject is null
            then (select count(*) from gaia.backlog where subsystem = the_subsystem and taken_at is not null and type = coalesce(the_type, type))
            else (select count(*) from gaia.backlog where subsystem = the_subsystem and taken_at is not null and subject = the_subject) end));
        opens_at := case room when 0 then 'infinity'::timestamptz end;
    end if;
end $$;

-- Takes a unit for each of these jobs from the rates of their subsystem, type and subject.
create or replace function gaia.spend_limits(the_subsystem text, keys text[]) returns void
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
begin
    insert into gaia.limit_bucket (name, rule, ahead, at, recent)
    select n.name, r.name, greatest(b.ahead - s.passed, -r.burst / r.rate) + n.units / r.rate, moment,
        coalesce(b.recent * exp(-least(s.passed, 600) / 10), 0) + n.units
    from (
        select l.name, count(*) as units
        from gaia.backlog b
        cross join lateral (
            values (null, null), (b.type, null), (null, b.subject)
        ) as scope (type, subject)
        cross join lateral gaia.limit_name(the_subsystem, scope.type, scope.subject) as l (name)
        where b.key = any (keys) and b.subsystem = the_subsystem and scope.subject is distinct from ''
        group by l.name
    ) n
    cross join lateral gaia.limit_of(n.name) r
    left join lateral (select * from gaia.limit_bucket where name = n.name offset 0) b on true
    cross join lateral (select greatest(0, date_part('epoch', moment - b.at)) as passed) s
    where r.rate is not null
    order by n.name
    on conflict (name) do update set rule = excluded.rule, ahead = excluded.ahead, at = excluded.at, recent = excluded.recent;
end $$;

-- Makes queued jobs wait for limits that their handlers found used up, each for its pause. The caller has just completed
-- their attempts, in this transaction. A job that came from the backlog keeps its place.
create or replace function gaia.await_limits(
    the_subsystem text, keys text[], names text[], units double precision[], pauses interval[]) returns void
language plpgsql as $$
declare
    admitted constant text[] := gaia.admit(the_subsystem, keys);
    soon constant timestamptz := clock_timestamp() + interval '100 milliseconds';
begin
    -- If this claim started the deadline, the next one starts it again.
    update gaia.job set deadline_at = null
    where ctid = any (array(
        select (select ctid from gaia.job where subsystem = the_subsystem and key = n.key and deadline_at = claimed_at + deadline)
        from unnest(admitted) as n (key)));
    perform gaia.settle(the_subsystem, array_agg(key), array_agg(taken_at), false)
    from gaia.backlog where key = any (admitted) and subsystem = the_subsystem and state || '' = 'taken';
    with wanted as materialized (
        select b.row_id, n.*
        from unnest(keys, names, units, pauses) as n (key, name, units, pause)
        cross join lateral (
            select ctid as row_id from gaia.backlog where key = n.key and subsystem = the_subsystem and state || '' = 'ready' offset 0
        ) b
    ), limited as (
        update gaia.backlog b set state = 'limited', limit_name = w.name, units = greatest(w.units, 0) from wanted w where b.ctid = w.row_id
    )
    insert into gaia.limit_wait as l (subsystem, name, opens_at, paid_until)
    select the_subsystem, name, at, at
    from (
        -- A worker can refuse a job just after its limit was opened or changed. Nothing would end that wait early. So it is at most
        -- ten seconds longer than the limit requires now.
        select w.name, greatest(soon, now() + least(w.pause, '1 day', interval '10 seconds' + greatest(
            r.closed_until - now(), least(coalesce(greatest(b.ahead, 0) + w.units / r.rate, 0), 86400) * interval '1 second'))) as at
        from (select name, min(pause) as pause, max(wanted.units) as units from wanted group by name) w
        cross join lateral gaia.limit_of(w.name) r
        left join lateral (select ahead from gaia.limit_bucket where name = w.name offset 0) b on true
    ) w
    -- Without a rate or a concurrency, only the pause says when to try again.
    on conflict on constraint limit_wait_pkey do update
    set opens_at = greatest(l.paid_until, case when (select r.name from gaia.limit_of(l.name) r) is null then excluded.opens_at else soon end);
    perform pg_notify('gaia_backlog', the_subsystem);
end $$;

-- Makes as many of the jobs that wait for a limit ready as it has room for, and returns their keys. The highest priority comes first,
-- and its subjects take turns. Jobs of paused types are left out, because they would use up the room of the others.
create or replace function gaia.release_limited(wait gaia.limit_wait) returns text[]
language plpgsql as $$
declare
    moment constant timestamptz := clock_timestamp();
    paused constant text[] := array(select scope from gaia.pause);
    rule record;
    top smallint;
    room integer := 1000;
    -- The units of the rate that are not promised to a job yet.
    credit double precision;
    subjects text[];
    released record;
begin
    select priority into top from gaia.backlog
    where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and type <> all (paused)
    order by priority desc limit 1;
    if not found and not exists (
        select from gaia.backlog where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited') then
        delete from gaia.limit_wait where name = wait.name and subsystem || '' = wait.subsystem;
        return null;
    end if;
    select * into rule from gaia.limit_of(wait.name);
    if rule.concurrency is not null then
        room := least(room, rule.concurrency - (
            select count(*) from (values ('ready'), ('taken')) as s (state)
            cross join lateral (
                select from gaia.backlog
                where limit_name = wait.name and subsystem = wait.subsystem and state = s.state
                  and (s.state = 'taken' or type <> all (paused))
                offset 0) b));
    end if;
    if rule.closed_until is not null or room <= 0 or top is null then
        update gaia.limit_wait set opens_at = coalesce(rule.closed_until, moment + interval '1 second')
        where name = wait.name and subsystem || '' = wait.subsystem;
        return null;
    end if;
    if rule.rate is not null then
        credit := least(rule.burst - 1, greatest(0, date_part('epoch', moment - wait.paid_until)) * rule.rate);
        room := least(room, floor(credit) + 1);
    end if;
    -- One index lookup for each subject: those after the last one, and then from the start.
    subjects := array(
        with recursive turn (subject, number) as (
            select wait.last_subject, 0
            union all
            select coalesce(
                (select subject from gaia.backlog
                    where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and priority = top
                      and subject > t.subject and type <> all (paused)
                    order by subject limit 1),
                (select subject from gaia.backlog
                    where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and priority = top
                      and type <> all (paused)
                    order by subject limit 1)), t.number + 1
            from turn t where t.number < least(room, 100)
        )
        select subject from turn where number > 0 group by subject order by min(number));
    select array_agg(key) as keys, sum(units) as units, (array_agg(subject order by place desc))[1] as last_subject into released
    from (
        select b.key, b.subject, b.units, row_number() over line as place, sum(b.units) over line - b.units as units_before
        from unnest(subjects) with ordinality as s (subject, number)
        cross join lateral (
            -- A job has only announced its units. So it holds up the others for no longer than a short wait in its slot would.
            select key, subject, least(units, rule.burst + 60 * rule.rate) as units, row_number() over (order by turn) as round
            from gaia.backlog
            where limit_name = wait.name and subsystem = wait.subsystem and state = 'limited' and priority = top and subject = s.subject
              and type <> all (paused)
            order by turn
            limit ceil(room::float8 / cardinality(subjects))
        ) b
        window line as (order by b.round, s.number)
    ) b
    where place <= room and coalesce(units_before <= credit, true);
    update gaia.backlog set state = 'ready', ready_at = now() where key = any (released.keys) and subsystem = wait.subsystem;
    wait.paid_until := moment + least(coalesce((released.units - credit) / rule.rate, 0), 86400) * interval '1 second';
    update gaia.limit_wait set opens_at = wait.paid_until, paid_until = wait.paid_until, last_subject = released.last_subject
    where name = wait.name and subsystem || '' = wait.subsystem;
    return released.keys;
end $$;

-- The limits have changed, or the clock was set back. So the times at which jobs can start are computed again.
create or replace function gaia.forget_waits(the_subsystem text) returns void
language plpgsql as $$
begin
    update gaia.lane set opens_at = null where subsystem = the_subsystem and opens_at is not null;
    update gaia.limit_wait set opens_at = now(), paid_until = least(paid_until, now()) where subsystem = the_subsystem;
    perform pg_notify('gaia_backlog', the_subsystem);
end $$;

revoke execute on function gaia.spend_limits, gaia.await_limits, gaia.release_limited, gaia.forget_waits from public;
