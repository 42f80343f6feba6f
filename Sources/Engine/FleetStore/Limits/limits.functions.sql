-- Limits that the whole fleet shares, by name: rates, concurrency, and names that are closed for a while.
--
-- Rates are token buckets. A bucket stores the time up to which its units are granted. The answer to a request says when its
-- units become available, which may be a moment from now. So requests get their units in order, and no worker has to ask again.
-- If a worker dies, only the units that it had requested are lost.
--
-- Concurrency is limited by permits: each worker reports how many it uses and wants, and the answer says how many it can use.
-- Its permits end with its epoch, like its locks.

-- How many names of one pattern have a bucket each. All further names share one.
create or replace function gaia.limit_names_max() returns integer language sql immutable as 'select 10000';
-- How many rules there can be. Each worker keeps all of them in memory.
create or replace function gaia.limit_rules_max() returns integer language sql immutable as 'select 10000';

-- For fleet workers: requests units for many names in one call. For each name: the units that the first waiting job needs and how
-- long it can wait for them, how many more units are welcome, and how many unused units are returned. Answers: 'granted'
-- (`units`, the first of which is available in `ahead_ms`, or has been for that long if it is below 0; the others follow at the
-- rate), 'busy' (the first job would have to wait too long: `pause_ms`), 'closed' (for `pause_ms`), 'unlimited' (the rule no
-- longer exists), 'fenced' (the epoch has ended).
create or replace function gaia.limit_take(
    of_worker bigint, of_epoch integer, names text[], rules text[], firsts double precision[],
    waits_ms double precision[], mores double precision[], unused double precision[])
returns table (
    name text, answer text, units double precision, ahead_ms double precision, rate double precision,
    pause_ms double precision)
language plpgsql as $$
#variable_conflict use_column
declare
    -- How many seconds ahead units are granted beyond those that a job waits for already. If the worker dies, these are lost.
    horizon constant double precision := 0.2;
    asked record;
    rule gaia.limit_rule;
    bucket gaia.limit_bucket;
    moment timestamptz;
    passed double precision;
    room double precision;
begin
    if not gaia.lock_lives(of_worker, of_epoch, null) then
        return query select n, 'fenced', 0::float8, 0::float8, 0::float8, 0::float8 from unnest(names) as n;
        return;
    end if;
    -- All calls use the same order, so that two of them cannot deadlock.
    for asked in
        select a.* from unnest(names, rules, firsts, waits_ms, mores, unused)
            as a (name, rule, first, wait_ms, more, unused)
        order by a.name
    loop
        name := asked.name;
        units := 0;
        ahead_ms := 0;
        pause_ms := 0;
        select r.* into rule from gaia.limit_rule r where r.name = asked.rule and r.rate is not null;
        if not found then
            answer := 'unlimited';
            rate := 0;
            return next;
            continue;
        end if;
        rate := rule.rate;
        if not rule.is_rate_used then
            update gaia.limit_rule set is_rate_used = true
            where name = (select r.name from gaia.limit_rule r where r.name = rule.name for no key update skip locked);
        end if;
        bucket := gaia.limit_bucket_of(asked.name, rule);
        -- Read after the wait for the row's lock; an earlier time could be before the bucket's.
        moment := clock_timestamp();
        passed := greatest(0, extract(epoch from moment - bucket.at));
        bucket.ahead := greatest(bucket.ahead - passed - asked.unused / rule.rate, -rule.burst / rule.rate);
        select extract(epoch from max(c.until) - moment) * 1000 into pause_ms
        from gaia.limit_closed c where c.name in (asked.name, asked.rule) and c.until > moment;
        if pause_ms is not null then
            answer := 'closed';
        elsif bucket.ahead + asked.first / rule.rate > asked.wait_ms / 1000 and asked.first > 0 then
            answer := 'busy';
            pause_ms := (bucket.ahead + asked.first / rule.rate) * 1000;
        else
            answer := 'granted';
            pause_ms := 0;
            ahead_ms := bucket.ahead * 1000;
            -- At most half of what is available, so that some is left for the next request. If no job waits, only saved-up units.
            room := (case when asked.first > 0 then horizon else 0 end - bucket.ahead) * rule.rate - asked.first;
            units := asked.first + least(asked.more, greatest(0, floor(room / 2)));
            bucket.ahead := bucket.ahead + units / rule.rate;
        end if;
        if units > 0 or asked.unused > 0 then
            update gaia.limit_bucket b
            set ahead = bucket.ahead, at = moment, rule = asked.rule,
                recent = greatest(0, b.recent * exp(-least(passed, 600) / 10) + units - asked.unused)
            where b.name = bucket.name;
        end if;
        return next;
    end loop;
end
$$;

-- The bucket of a name, locked by the caller's transaction.
create or replace function gaia.limit_bucket_of(of_name text, of_rule gaia.limit_rule) returns gaia.limit_bucket
language plpgsql as $$
declare
    bucket gaia.limit_bucket;
    its_name text := of_name;
begin
    select b.* into bucket from gaia.limit_bucket b where b.name = of_name for update;
    if found then
        return bucket;
    end if;
    if of_name <> of_rule.name and (
        select count(*) from (
            select from gaia.limit_bucket b where b.rule = of_rule.name limit gaia.limit_names_max()) as known)
        >= gaia.limit_names_max()
    then
        its_name := of_rule.name;
    end if;
    insert into gaia.limit_bucket (name, rule, ahead, at)
    values (its_name, of_rule.name, -of_rule.burst / of_rule.rate, clock_timestamp())
    on conflict do nothing;
    select b.* into strict bucket from gaia.limit_bucket b where b.name = its_name for update;
    return bucket;
end
$$;

-- For fleet workers: reports and requests permits for many names in one call. For each name: how many permits the worker uses
-- now, and how many it wants. Answers: 'share' (it can use `permits`; if it uses more, it returns them as soon as it can),
-- 'unlimited', 'late' (a later report of the same worker was handled first), 'fenced' (the epoch has ended).
--
-- If the workers want more permits than there are, each gets an equal share, and what some do not need goes to the others. If
-- there are more workers than permits, they take turns.
create or replace function gaia.limit_share(
    of_worker bigint, of_epoch integer, of_turn bigint, names text[], rules text[], uses integer[], wants integer[])
returns table (name text, answer text, permits integer)
language plpgsql as $$
#variable_conflict use_column
declare
    asked record;
    mine gaia.limit_permit;
    in_all integer;
    is_used boolean;
    others record;
    left_over integer;
    fair integer;
    is_short boolean;
    short timestamptz;
    demand record;
    moment timestamptz;
begin
    if not gaia.lock_lives(of_worker, of_epoch, null) then
        return query select n, 'fenced', 0 from unnest(names) as n;
        return;
    end if;
    for asked in
        select a.* from unnest(names, rules, uses, wants) as a (name, rule, used, wanted)
        order by hashtext(a.name), a.name
    loop
        name := asked.name;
        permits := 0;
        answer := 'unlimited';
        -- One transaction at a time can change a name. The bytes of the lock class spell "GAID".
        perform pg_advisory_xact_lock(1195460932, hashtext(asked.name));
        moment := clock_timestamp();
        select r.concurrency, r.is_concurrency_used into in_all, is_used from gaia.limit_rule r where r.name = asked.rule;
        if in_all is null then
            delete from gaia.limit_permit p where p.name = asked.name and p.worker = of_worker;
            return next;
            continue;
        end if;
        if not is_used then
            update gaia.limit_rule set is_concurrency_used = true
            where name = (select r.name from gaia.limit_rule r where r.name = asked.rule for no key update skip locked);
        end if;
        select p.* into mine from gaia.limit_permit p where p.name = asked.name and p.worker = of_worker;
        -- The epoch can have ended during the wait for the lock.
        if (mine.epoch, mine.turn) >= (of_epoch, of_turn) then
            answer := 'late';
            return next;
            continue;
        end if;
        if mine.epoch is distinct from of_epoch then
            mine.held := 0;
            mine.short_since := null;
        end if;
        select coalesce(sum(p.held), 0) as held, count(*) filter (where p.wanted > 0) as number into others
        from gaia.limit_permit p
        where p.name = asked.name and p.worker <> of_worker and gaia.lock_lives(p.worker, p.epoch, null);
        left_over := in_all - others.held;
        fair := greatest(1, in_all / greatest(1, others.number + case when asked.wanted > 0 then 1 else 0 end));
        short := coalesce(mine.short_since, moment);
        -- What other workers lack of their share: all of them, and those that have lacked it for longer than this one. A worker
        -- that has not reported for a second hangs, so nothing is reserved for it.
        select coalesce(sum(least(p.wanted, fair) - p.held), 0) as lacking,
            coalesce(sum(least(p.wanted, fair) - p.held) filter (where coalesce(p.short_since, p.told_at) < short), 0) as lacking_longer
        into demand
        from gaia.limit_permit p
        where p.name = asked.name and p.worker <> of_worker and p.held < least(p.wanted, fair)
          and p.told_at > moment - interval '1 second' and gaia.lock_lives(p.worker, p.epoch, null);
        answer := 'share';
        permits := greatest(
            0, least(asked.wanted, fair, left_over - demand.lacking_longer), least(asked.wanted, left_over - demand.lacking));
        is_short := greatest(asked.used, permits) < least(asked.wanted, fair);
        if asked.wanted = 0 and asked.used = 0 then
            delete from gaia.limit_permit p where p.name = asked.name and p.worker = of_worker;
        else
            insert into gaia.limit_permit as p (name, worker, epoch, turn, held, wanted, told_at, short_since)
            values (asked.name, of_worker, of_epoch, of_turn, greatest(asked.used, permits), asked.wanted, moment,
                case when is_short then short end)
            on conflict (name, worker) do update
            set epoch = excluded.epoch, turn = excluded.turn, held = excluded.held, wanted = excluded.wanted,
                told_at = excluded.told_at, short_since = excluded.short_since;
        end if;
        -- Notify the others if permits became free for them, or if this worker now lacks some that they could return.
        if demand.lacking > 0 and greatest(asked.used, permits) < mine.held
            or is_short and mine.short_since is null and others.held > 0 then
            perform pg_notify('gaia_limit', asked.name);
        end if;
        return next;
    end loop;
end
$$;

-- When a worker's epoch ends, its permits are free.
create or replace function gaia.limit_sweep() returns trigger
language plpgsql as $$
declare
    freed text;
begin
    for freed in
        delete from gaia.limit_permit p where p.worker = old.id and p.epoch <= old.epoch
        returning p.name
    loop
        perform pg_notify('gaia_limit', freed);
    end loop;
    return null;
end
$$;
create or replace trigger worker_limits after update of epoch on gaia.worker
for each row when (old.epoch <> new.epoch) execute function gaia.limit_sweep();

create or replace function gaia.limit_check_name(of_name text, what text) returns void
language plpgsql immutable as $$
begin
    if of_name is null or octet_length(of_name) not between 1 and 200 or of_name ~ '[\x01-\x20\x7f]'
        or replace(regexp_replace(of_name, '\.\*$', ''), '*', '') <> regexp_replace(of_name, '\.\*$', '') then
        raise exception '''%'' is not a valid name of a %', of_name, what using errcode = 'invalid_parameter_value',
            hint = 'use 1 to 200 bytes without spaces, such as api.host.example.org; a pattern ends in .*, such as api.host.*';
    end if;
end
$$;

-- Why a limit can never have an effect, or null.
create or replace function gaia.limit_flaw(of_name text, has_rate boolean, has_concurrency boolean) returns text
language sql immutable as $$
    select case
        when of_name ~ '^subsystem\.' and of_name !~ '^subsystem\.[^.]+$' then 'the limit of a subsystem is called subsystem.SUBSYSTEM'
        when of_name ~ '^type\.' and of_name !~ '\.(v[0-9]+|\*)$' then 'the limit of a type is called type.TYPE, as in type.api.request.v1'
        when of_name ~ '^subject\.[^.*]*$' then 'the limit of a subject is called subject.SUBSYSTEM.SUBJECT, or subject.SUBSYSTEM.* for each'
        when of_name ~ '^api\.breaker\.' then 'circuit breakers only close this name; to limit calls, use api.host.HOST'
        when has_concurrency and (of_name in ('api.all', 'network.bytes') or of_name ~ '^network\.host\.')
        then 'this name has only a rate; for a concurrency, use '
            || case of_name when 'api.all' then 'subsystem.api or api.host.HOST' else 'network.connections' end
        when has_rate and of_name = 'network.connections' then 'this name has only a concurrency; for a rate, use network.host.HOST'
    end
$$;

-- Why a limit has no effect so far, or null. That can change: workers add subsystems and types, and handlers can ask for any name.
create or replace function gaia.limit_warning(rule gaia.limit_rule) returns text
language plpgsql stable as $$
declare
    part constant text[] := string_to_array(rule.name, '.');
    bare constant text := regexp_replace(rule.name, '\.\*$', '');
    unused constant text := concat_ws(' or ',
        case when rule.rate is not null and not rule.is_rate_used then 'units' end,
        case when rule.concurrency is not null and not rule.is_concurrency_used then 'a permit' end);
begin
    if part[1] in ('subsystem', 'type', 'subject') and part[2] is not null then
        return case
            when part[2] = '*' then null
            when not exists (select from gaia.subsystem s where s.name = part[2])
            then format('no effect so far: there is no subsystem ''%s''; see: gaia subsystem list', part[2])
            -- A subsystem without known types accepts any type.
            when part[1] = 'type' and (
                select not bool_or(rule.name = any (gaia.limit_patterns('type.' || t.name)))
                from gaia.job_type t where split_part(t.name, '.', 1) = part[2])
            then format('no effect so far: there is no type ''%s''; see: gaia types', substr(rule.name, 6)) end;
    end if;
    if unused = '' or rule.name ~ '^(api\.(all$|host\.|\*$)|network\.(bytes$|connections$|host\.|\*$))' then
        return null;
    end if;
    return format('no effect so far: no handler has asked for %s of this name', unused) || case
        when exists (select from gaia.subsystem s where s.name = bare) then '; to limit the subsystem, use the name subsystem.' || bare
        when bare ~ '\.v[0-9]+$' then '; to limit the type, use the name type.' || bare
        else '' end;
end
$$;

-- The functions from here on are for operators and services. They run with the rights of the schema's owner. A role can call them
-- only if it was granted that: grant execute on function gaia.limit_set to …

-- Sets or changes a limit. A null leaves that part as it is, and 0 removes it. If you set a rate without a burst, the burst is a
-- tenth of a second's worth, but at least 1. A limit that can never have an effect is refused.
--   select gaia.limit_set('api.host.*', rate => 10);
--   select gaia.limit_set('network.connections', concurrency => 200);
create or replace function gaia.limit_set(
    name text, rate double precision default null, burst double precision default null,
    concurrency integer default null)
returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_column
declare
    rule gaia.limit_rule;
    is_new_rate boolean;
    flaw text;
begin
    perform gaia.limit_check_name(limit_set.name, 'limit');
    if limit_set.rate < 0 or limit_set.rate > 1e12 or (limit_set.rate > 0 and limit_set.rate < 1e-6)
        or limit_set.rate = 'NaN' or limit_set.burst <= 0 or limit_set.burst > 1e15 or limit_set.burst = 'NaN'
        or limit_set.concurrency < 0 or limit_set.concurrency > 1000000 then
        raise exception 'rate must be 0.000001 to 10^12 per second, burst above 0, concurrency 1 to 1,000,000; 0 removes it'
            using errcode = 'invalid_parameter_value';
    end if;
    perform pg_advisory_xact_lock(1195460932, 0);
    select r.* into rule from gaia.limit_rule r where r.name = limit_set.name for update;
    if not found and (select count(*) from gaia.limit_rule) >= gaia.limit_rules_max() then
        raise exception 'there are already % limits, which is the maximum', gaia.limit_rules_max()
            using errcode = 'program_limit_exceeded',
            hint = 'use a pattern such as api.host.* for many names';
    end if;
    -- The same rate again must not reset a burst that was set later.
    is_new_rate := limit_set.rate is not null and limit_set.rate is distinct from rule.rate;
    rule.rate := nullif(coalesce(limit_set.rate, rule.rate), 0);
    rule.concurrency := nullif(coalesce(limit_set.concurrency, rule.concurrency), 0);
    rule.burst := case
        when rule.rate is null then null
        when limit_set.burst is not null then limit_set.burst
        when not is_new_rate then rule.burst
        else greatest(1, rule.rate / 10) end;
    if rule.rate is null and rule.concurrency is null then
        raise exception 'the limit ''%'' would have neither a rate nor a concurrency', limit_set.name
            using errcode = 'invalid_parameter_value',
            hint = 'set one of them, or remove the limit';
    end if;
    if rule.rate is null and limit_set.burst is not null then
        raise exception 'a burst needs a rate, and the limit ''%'' has none', limit_set.name
            using errcode = 'invalid_parameter_value';
    end if;
    flaw := gaia.limit_flaw(limit_set.name, rule.rate is not null, rule.concurrency is not null);
    if flaw is not null then
        raise exception 'the limit ''%'' would have no effect: %', limit_set.name, flaw using errcode = 'invalid_parameter_value';
    end if;
    insert into gaia.limit_rule as r (name, rate, burst, concurrency)
    values (limit_set.name, rule.rate, rule.burst, rule.concurrency)
    on conflict (name) do update
    set rate = excluded.rate, burst = excluded.burst, concurrency = excluded.concurrency, set_at = now()
    where (r.rate, r.burst, r.concurrency) is distinct from (excluded.rate, excluded.burst, excluded.concurrency);
    if found then
        perform pg_notify('gaia_limit', '');
    end if;
end
$$;

-- Removes a limit. Returns false if there was none.
create or replace function gaia.limit_remove(name text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    delete from gaia.limit_rule r where r.name = limit_remove.name;
    if not found then return false; end if;
    -- gaia.pick must not wait for the caller's transaction, so its buckets are left to retention.
    delete from gaia.limit_bucket b where b.rule = limit_remove.name and b.name !~ '^(subsystem|type|subject)\.';
    perform nextval('gaia.limit_removal');
    perform pg_notify('gaia_limit', '');
    return true;
end
$$;

-- Closes a name, or all names that match a pattern, for a while. A name that is already closed for longer stays so.
create or replace function gaia.limit_close(name text, pause interval, reason text default '') returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_column
begin
    perform gaia.limit_check_name(limit_close.name, 'limit');
    if limit_close.pause is null or limit_close.pause not between interval '1 millisecond' and interval '1 day' then
        raise exception 'the pause must be 1 ms to 1 day, not %', coalesce(limit_close.pause::text, 'null')
            using errcode = 'invalid_parameter_value';
    end if;
    insert into gaia.limit_closed as c (name, until, reason)
    values (limit_close.name, clock_timestamp() + limit_close.pause, left(coalesce(limit_close.reason, ''), 200))
    on conflict (name) do update
    set until = excluded.until, reason = excluded.reason,
        since = case when c.until > clock_timestamp() then c.since else now() end
    where c.until < excluded.until;
    if found then
        perform pg_notify('gaia_limit', '');
    end if;
end
$$;

-- Opens a name that was closed. Returns false if it was not closed.
create or replace function gaia.limit_open(name text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    was timestamptz;
begin
    delete from gaia.limit_closed c where c.name = limit_open.name returning c.until into was;
    if was is null or was <= clock_timestamp() then return false; end if;
    perform nextval('gaia.limit_removal');
    perform pg_notify('gaia_limit', '');
    return true;
end
$$;

revoke execute on function
    gaia.limit_names_max, gaia.limit_rules_max, gaia.limit_take, gaia.limit_bucket_of, gaia.limit_share, gaia.limit_sweep,
    gaia.limit_check_name, gaia.limit_set, gaia.limit_remove, gaia.limit_close, gaia.limit_open
from public;
