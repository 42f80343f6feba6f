-- Limits that the whole fleet shares, by name: rates, concurrency, and names that are closed for a while.
--
-- The handlers of all workers ask for limits through gaia.limit_take and gaia.limit_share. gaia.pick applies limits before a job
-- starts: see Backlog/limited.functions.sql. All of them find a name's rule with gaia.limit_of, and use the same buckets.
--
-- Each rate limit uses a token bucket. If the bucket is empty, a worker reserves future units, and the answer says when it can use
-- them. So requests are served first come, first served, without polling. If a worker dies, only its reserved units are lost.
--
-- A concurrency is a number of permits. Each worker reports how many it uses and wants, and the answer says how many it can use.
-- A worker's permits end with its epoch.

-- A name and the patterns that match it, in their order of precedence: for a.b.c, these are a.b.c, a.b.* and a.*.
create or replace function gaia.limit_patterns(the_name text) returns text[]
language plpgsql immutable as $$
declare
    parts constant pg_catalog.text[] := string_to_array(the_name, '.');
begin
    return the_name || array(select array_to_string(parts[:kept], '.') || '.*' from generate_series(cardinality(parts) - 1, 1, -1) kept);
end $$;

-- Returns the rule that applies to a name (nulls if there is none), and until when the name is closed.
-- `exact_burst` is the burst as it was set. `burst` is rounded up to at least 1, because starting a job takes a whole unit.
create or replace function gaia.limit_of(the_name text) returns table (
    name text, rate double precision, burst double precision, exact_burst double precision, concurrency integer, closed_until timestamptz)
language plpgsql stable rows 1 as $$
declare
    patterns constant text[] := gaia.limit_patterns(the_name);
begin
    select rule.name, rule.rate, greatest(rule.burst, 1), rule.burst, rule.concurrency into name, rate, burst, exact_burst, concurrency
    from gaia.limit_rule rule where rule.name = any (patterns) order by array_position(patterns, rule.name) limit 1;
    closed_until := (select max(until) from gaia.limit_closed closed where closed.name = any (patterns) and until > clock_timestamp());
    return next;
end $$;

-- How many units a bucket has at a moment, given its columns `ahead` and `at`. If they are null, the bucket has no row and is full.
-- The result is below 0 if units have been granted in advance.
create or replace function gaia.bucket_units(
    ahead double precision, at timestamptz, rate double precision, burst double precision, moment timestamptz) returns double precision
language sql immutable as $$ select least(burst, (greatest(0, date_part('epoch', moment - at)) - ahead) * rate) $$;

-- Returns a bucket's recent use as of `moment`. The stored value decays exponentially, to about a third every 10 s.
create or replace function gaia.bucket_recent(recent double precision, at timestamptz, moment timestamptz) returns double precision
language sql immutable as $$ select recent * exp(-least(600, greatest(0, date_part('epoch', moment - at))) / 10) $$;

-- Puts `returned` units back into a bucket, and then takes `units` out. The bucket can go below 0.
create or replace function gaia.spend_units(
    the_name text, the_rule text, rate double precision, burst double precision, units double precision, returned double precision,
    moment timestamptz) returns void
language plpgsql as $$
begin
    insert into gaia.limit_bucket as bucket (name, rule, ahead, at, recent)
    values (the_name, the_rule, (units - burst) / rate, moment, units)
    on conflict (name) do update
    set rule = the_rule, at = moment,
        ahead = (units - least(burst, gaia.bucket_units(bucket.ahead, bucket.at, rate, burst, moment) + returned)) / rate,
        recent = greatest(0, gaia.bucket_recent(bucket.recent, bucket.at, moment) + units - returned);
end $$;

-- A pattern such as smtp.* gives each matching name its own bucket, up to this many. Further names share one, named like the pattern.
create or replace function gaia.limit_names_max() returns integer language sql immutable as 'select 10000';

-- Locks the bucket of a name, to the end of the transaction. If there is none, it creates a full one.
create or replace function gaia.lock_bucket(the_name text, the_rule text, rate double precision, burst double precision)
returns gaia.limit_bucket
language plpgsql as $$
declare
    bucket gaia.limit_bucket;
begin
    select * into bucket from gaia.limit_bucket where name = the_name for update;
    if found then
        return bucket;
    end if;
    if the_name <> the_rule and exists (select from gaia.limit_bucket where rule = the_rule offset gaia.limit_names_max() - 1) then
        the_name := the_rule;
    end if;
    insert into gaia.limit_bucket (name, rule, ahead, at) values (the_name, the_rule, -burst / rate, clock_timestamp())
    on conflict do nothing;
    select * into strict bucket from gaia.limit_bucket where name = the_name for update;
    return bucket;
end $$;

-- Grants a worker units of several rate limits. For each name, the worker passes the units that its first waiting job needs (`firsts`), how
-- long that job can wait (`waits_ms`), how many extra units it could use (`mores`), and how many it gives back (`unused`). The answers:
-- - 'granted': the worker gets `units`. They become usable at `rate` a second, starting in `ahead_ms` (in the past if that is below 0).
-- - 'busy': the first job would have to wait for `pause_ms`, which is too long.
-- - 'closed': the name is closed for `pause_ms`.
-- - 'unlimited': the name is open and has no rate.
-- - 'fenced': the worker's epoch has ended.
create or replace function gaia.limit_take(
    the_worker bigint, the_epoch integer, names text[], firsts double precision[], waits_ms double precision[], mores double precision[],
    unused double precision[])
returns table (name text, answer text, units double precision, ahead_ms double precision, rate double precision, pause_ms double precision)
language plpgsql as $$
#variable_conflict use_column
declare
    -- If a job is waiting, we also grant extra units up to this many seconds in advance. They are lost if the worker dies.
    horizon constant double precision := 0.2;
    asked record;
    rule record;
    bucket gaia.limit_bucket;
    moment timestamptz;
    available double precision;
    spare double precision;
begin
    if not gaia.epoch_lives(the_worker, the_epoch) then
        return query select unnest(names), 'fenced', 0::float8, 0::float8, 0::float8, 0::float8;
        return;
    end if;
    -- All calls lock the buckets in the same order, so that two of them cannot deadlock.
    for asked in
        select * from unnest(names, firsts, waits_ms, mores, unused) as given (name, first, wait_ms, more, returned) order by given.name
    loop
        select * into rule from gaia.limit_of(asked.name);
        name := asked.name;
        rate := coalesce(rule.rate, 0);
        units := 0;
        ahead_ms := 0;
        pause_ms := coalesce(gaia.ms_until(rule.closed_until), 0);
        if rule.rate is null then
            answer := case when pause_ms > 0 then 'closed' else 'unlimited' end;
            return next;
            continue;
        end if;
        update gaia.limit_rule set is_rate_used = true
        where name = (select name from gaia.limit_rule where name = rule.name and not is_rate_used for no key update skip locked);
        bucket := gaia.lock_bucket(asked.name, rule.name, rate, rule.exact_burst);
        -- We read the clock only once we have the lock. An earlier reading could be older than the bucket's last update.
        moment := clock_timestamp();
        available := least(rule.exact_burst, gaia.bucket_units(bucket.ahead, bucket.at, rate, rule.exact_burst, moment) + asked.returned);
        if rule.closed_until > moment then
            answer := 'closed';
            pause_ms := extract(epoch from rule.closed_until - moment) * 1000;
        elsif asked.first > 0 and (asked.first - available) / rate * 1000 > asked.wait_ms then
            answer := 'busy';
            pause_ms := (asked.first - available) / rate * 1000;
        else
            answer := 'granted';
            ahead_ms := -available / rate * 1000;
            spare := available - asked.first + case when asked.first > 0 then horizon * rate else 0 end;
            -- The worker gets at most half of the spare units, so that some are left for the next request.
            units := asked.first + least(asked.more, greatest(0, floor(spare / 2)));
        end if;
        if units > 0 or asked.returned > 0 then
            perform gaia.spend_units(bucket.name, rule.name, rate, rule.exact_burst, units, asked.returned, moment);
        end if;
        return next;
    end loop;
end $$;

-- Locks the permits of a name, so that only one transaction at a time changes them. The bytes of the lock class spell "GAID".
create or replace function gaia.lock_permits(the_name text) returns void
language plpgsql as $$
begin
    perform pg_advisory_xact_lock(1195460932, hashtext(the_name));
end $$;

-- Decides how many permits of one name a worker can use, given how many it uses and wants. gaia.limit_share lists the possible answers.
--
-- If the workers want more permits than there are, each gets an equal share, and what some do not need goes to the others. If there are
-- more workers than permits, they take turns.
create or replace function gaia.share_permits(
    the_worker bigint, the_epoch integer, the_turn bigint, the_name text, uses integer, wants integer,
    out answer text, out permits integer, out pause_ms bigint)
language plpgsql as $$
declare
    moment timestamptz;
    rule record;
    previous gaia.limit_permit;
    others record;
    fair_share integer;
    in_line_since timestamptz;
    holds integer;
    is_short boolean;
    lack record;
begin
    perform gaia.lock_permits(the_name);
    moment := clock_timestamp();
    permits := 0;
    select * into rule from gaia.limit_of(the_name);
    pause_ms := gaia.ms_until(rule.closed_until);
    answer := case when pause_ms is not null then 'closed' when rule.concurrency is null then 'unlimited' else 'share' end;
    if answer = 'closed' then
        wants := least(wants, uses);
    end if;
    if rule.concurrency is null then
        delete from gaia.limit_permit where name = the_name and worker = the_worker;
        return;
    end if;
    update gaia.limit_rule set is_concurrency_used = true
    where name = (select name from gaia.limit_rule where name = rule.name and not is_concurrency_used for no key update skip locked);
    select * into previous from gaia.limit_permit where name = the_name and worker = the_worker;
    -- While we waited for the lock, a newer report of this worker may have been stored, even from its next epoch. Then we ignore ours.
    if (previous.epoch, previous.turn) >= (the_epoch, the_turn) then
        answer := 'late';
        return;
    end if;
    if previous.epoch is distinct from the_epoch then
        previous := null;
    end if;
    select coalesce(sum(held), 0) as held, count(*) filter (where wanted > 0) as wanting into others
    from gaia.limit_permit where name = the_name and worker <> the_worker and gaia.epoch_lives(worker, epoch);
    fair_share := greatest(1, rule.concurrency / greatest(1, others.wanting + case when wants > 0 then 1 else 0 end));
    in_line_since := coalesce(previous.short_since, moment);
    -- Add up how many permits the other workers need to reach their fair shares: `of_all` for all of them, `of_earlier` for those that
    -- have waited longer than this one. A worker that has not reported for a second probably hangs, so we reserve nothing for it.
    select coalesce(sum(least(wanted, fair_share) - held), 0) as of_all,
        coalesce(sum(least(wanted, fair_share) - held) filter (where coalesce(short_since, told_at) < in_line_since), 0) as of_earlier
    into lack
    from gaia.limit_permit
    where name = the_name and worker <> the_worker and held < least(wanted, fair_share) and told_at > moment - interval '1 second'
      and gaia.epoch_lives(worker, epoch);
    -- The worker gets the larger of two amounts. First: up to its fair share, after we reserve permits for workers that have waited longer.
    -- Second: all that it wants, after we reserve permits for every worker that is below its fair share.
    permits := greatest(
        0, least(wants, fair_share, rule.concurrency - others.held - lack.of_earlier),
        least(wants, rule.concurrency - others.held - lack.of_all));
    holds := greatest(uses, permits);
    is_short := holds < least(wants, fair_share);
    if wants = 0 and uses = 0 then
        delete from gaia.limit_permit where name = the_name and worker = the_worker;
    else
        insert into gaia.limit_permit (name, worker, epoch, turn, held, wanted, told_at, short_since)
        values (the_name, the_worker, the_epoch, the_turn, holds, wants, moment, case when is_short then in_line_since end)
        on conflict (name, worker) do update
        set epoch = excluded.epoch, turn = excluded.turn, held = excluded.held, wanted = excluded.wanted,
            told_at = excluded.told_at, short_since = excluded.short_since;
    end if;
    -- Notify the other workers if this one has freed permits that they need. Also notify them if it has just fallen below its fair share,
    -- so that they give some back.
    if lack.of_all > 0 and holds < previous.held or is_short and previous.short_since is null and others.held > 0 then
        perform pg_notify('gaia_limit', the_name);
    end if;
end $$;

-- Decides how many permits of each name a worker can use. `the_turn` is the number of the worker's report. The answers:
-- - 'share': the worker can use `permits`. If it uses more now, it gives the rest back as soon as it can.
-- - 'closed': the name is closed for `pause_ms`. The worker keeps the permits that it uses, and gets no more.
-- - 'unlimited': the name is open and has no concurrency.
-- - 'late': a later report of the same worker was handled first.
-- - 'fenced': the worker's epoch has ended.
create or replace function gaia.limit_share(
    the_worker bigint, the_epoch integer, the_turn bigint, names text[], uses integer[], wants integer[])
returns table (name text, answer text, permits integer, pause_ms bigint)
language plpgsql as $$
begin
    if not gaia.epoch_lives(the_worker, the_epoch) then
        return query select unnest(names), 'fenced', 0, null::bigint;
        return;
    end if;
    -- All calls lock the names in the same order, so that two of them cannot deadlock.
    return query
    select asked.name, share.answer, share.permits, share.pause_ms
    from (select * from unnest(names, uses, wants) as given (name, used, wanted) order by hashtext(given.name), given.name) asked,
        gaia.share_permits(the_worker, the_epoch, the_turn, asked.name, asked.used, asked.wanted) share;
end $$;

-- When a worker's epoch ends, its permits are free.
create or replace function gaia.limit_sweep() returns trigger
language plpgsql as $$
declare
    freed text;
begin
    for freed in delete from gaia.limit_permit where worker = old.id and epoch <= old.epoch returning name loop
        perform pg_notify('gaia_limit', freed);
    end loop;
    return null;
end $$;
create or replace trigger worker_limits after update of epoch on gaia.worker
for each row when (old.epoch <> new.epoch) execute function gaia.limit_sweep();

create or replace function gaia.limit_check_name(the_name text) returns void
language plpgsql immutable as $$
begin
    if the_name is null or octet_length(the_name) not between 1 and 200 or regexp_replace(the_name, '\.\*$', '') ~ '[\x01-\x20\x7f*]' then
        raise exception '''%'' is not a valid name of a limit', the_name using errcode = 'invalid_parameter_value',
            hint = 'use 1 to 200 bytes without spaces, such as smtp.example.org; a pattern ends in .*, such as smtp.*';
    end if;
end $$;

-- Returns why a rule can never have an effect, such as a malformed name, or null if it can have one.
create or replace function gaia.limit_flaw(rule gaia.limit_rule) returns text
language sql stable as $$
    select case
        when rule.name ~ '^subsystem\.' and rule.name !~ '^subsystem\.[^.]+$' then 'the limit of a subsystem is called subsystem.SUBSYSTEM'
        when rule.name ~ '^type\.' and rule.name !~ '\.(v[0-9]+|\*)$'
        then 'the limit of a type is called type.TYPE, as in type.mail.send.v1'
        when rule.name ~ '^subject\.[^.*]*$'
        then 'the limit of a subject is called subject.SUBSYSTEM.SUBJECT, or subject.SUBSYSTEM.* for each'
        else (
            select min(advice) from gaia.known_limit known
            where known.name = any (gaia.limit_patterns(rule.name))
              and (rule.rate is not null and not has_rate or rule.concurrency is not null and not has_concurrency))
    end
$$;

-- Returns why a rule has had no effect so far, or null. This is only a warning, since workers can still add the type or ask for the name.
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
            when not exists (select from gaia.subsystem where name = part[2])
            then format('no effect so far: there is no subsystem ''%s''; see: gaia subsystem list', part[2])
            -- Warn if the rule matches no known type. A subsystem with no known types accepts any: bool_or is null, so we do not warn.
            when part[1] = 'type' and (
                select not bool_or(rule.name = any (gaia.limit_patterns('type.' || name)))
                from gaia.job_type where split_part(name, '.', 1) = part[2])
            then format('no effect so far: there is no type ''%s''; see: gaia types', substr(rule.name, 6)) end;
    end if;
    -- No warning if handlers have used the rule, or if it matches a row of gaia.known_limit. Both can be patterns, so we match both ways.
    if unused = '' or exists (
        select from gaia.known_limit where name = any (gaia.limit_patterns(rule.name)) or rule.name = any (gaia.limit_patterns(name)))
    then
        return null;
    end if;
    return format('no effect so far: no handler has asked for %s of this name', unused) || case
        when exists (select from gaia.subsystem where name = bare) then '; to limit the subsystem, use the name subsystem.' || bare
        when bare ~ '\.v[0-9]+$' then '; to limit the type, use the name type.' || bare
        else '' end;
end $$;

-- The functions from here on are for operators and services. They run with the rights of the schema's owner. A role can call them
-- only if it was granted that: grant execute on function gaia.limit_set to …

-- Sets or changes a limit. A null leaves that part as it is, and 0 removes it. If you set a rate without a burst, the burst is a
-- tenth of a second's worth, but at least 1. A limit that can never have an effect is refused.
--   select gaia.limit_set('smtp.*', rate => 10);
--   select gaia.limit_set('subsystem.video', concurrency => 8);
create or replace function gaia.limit_set(
    name text, rate double precision default null, burst double precision default null, concurrency integer default null) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    -- Each worker keeps all rules in memory.
    rules_max constant integer := 10000;
    rule gaia.limit_rule;
    is_new_rate boolean;
    flaw pg_catalog.text;
begin
    perform gaia.limit_check_name(name);
    if rate <> 0 and rate not between 1e-6 and 1e12 or burst <= 0 or burst > 1e15 or concurrency not between 0 and 1000000 then
        raise exception 'rate must be 0.000001 to 10^12 per second, burst above 0, concurrency 1 to 1,000,000; 0 removes it'
            using errcode = 'invalid_parameter_value';
    end if;
    -- Only one transaction at a time can set limits. Otherwise two could both pass the check of rules_max.
    perform pg_advisory_xact_lock(1195460932, 0);
    select * into rule from gaia.limit_rule where limit_rule.name = limit_set.name for update;
    if not found and (select count(*) from gaia.limit_rule) >= rules_max then
        raise exception 'there are already % limits, which is the maximum', rules_max
            using errcode = 'program_limit_exceeded', hint = 'use a pattern such as smtp.* for many names';
    end if;
    -- Only a changed rate resets the burst to its default. Setting the same rate again keeps a burst that an operator has chosen.
    is_new_rate := rate is not null and rate is distinct from rule.rate;
    rule.name := name;
    rule.rate := nullif(coalesce(rate, rule.rate), 0);
    rule.concurrency := nullif(coalesce(concurrency, rule.concurrency), 0);
    rule.burst := case
        when rule.rate is null then null
        when burst is not null then burst
        when not is_new_rate then rule.burst
        else greatest(1, rule.rate / 10) end;
    if rule.rate is null and rule.concurrency is null then
        raise exception 'the limit ''%'' would have neither a rate nor a concurrency', name
            using errcode = 'invalid_parameter_value', hint = 'set one of them, or remove the limit';
    end if;
    if rule.rate is null and burst is not null then
        raise exception 'a burst needs a rate, and the limit ''%'' has none', name using errcode = 'invalid_parameter_value';
    end if;
    flaw := gaia.limit_flaw(rule);
    if flaw is not null then
        raise exception 'the limit ''%'' would have no effect: %', name, flaw using errcode = 'invalid_parameter_value';
    end if;
    insert into gaia.limit_rule as stored (name, rate, burst, concurrency)
    values (rule.name, rule.rate, rule.burst, rule.concurrency)
    on conflict on constraint limit_rule_pkey do update
    set rate = excluded.rate, burst = excluded.burst, concurrency = excluded.concurrency
    where (stored.rate, stored.burst, stored.concurrency) is distinct from (excluded.rate, excluded.burst, excluded.concurrency);
    if found then
        perform pg_notify('gaia_limit', '');
    end if;
end $$;

-- Removes a limit. Returns false if there was none.
create or replace function gaia.limit_remove(name text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    delete from gaia.limit_rule where limit_rule.name = limit_remove.name;
    if not found then return false; end if;
    -- Retention deletes subsystem, type and subject buckets later. If we deleted them here, gaia.pick would wait for the caller's commit.
    delete from gaia.limit_bucket bucket where bucket.rule = limit_remove.name and bucket.name !~ '^(subsystem|type|subject)\.';
    perform gaia.next_number('gaia.limit_removal');
    perform pg_notify('gaia_limit', '');
    return true;
end $$;

-- Closes a name, or all names that match a pattern, for a while. If the name is already closed for longer, nothing changes.
create or replace function gaia.limit_close(name text, pause interval, reason text default '') returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.limit_check_name(name);
    if pause is null or pause not between interval '1 millisecond' and interval '1 day' then
        raise exception 'the pause must be 1 ms to 1 day, not %', coalesce(pause::text, 'null') using errcode = 'invalid_parameter_value';
    end if;
    insert into gaia.limit_closed as closed (name, until, reason)
    values (limit_close.name, clock_timestamp() + pause, left(coalesce(limit_close.reason, ''), 200))
    on conflict on constraint limit_closed_pkey do update
    set until = excluded.until, reason = excluded.reason
    where closed.until < excluded.until;
    if found then
        perform pg_notify('gaia_limit', '');
    end if;
end $$;

-- Opens a name that was closed. Returns false if it was not closed.
create or replace function gaia.limit_open(name text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    closed_until pg_catalog.timestamptz;
begin
    delete from gaia.limit_closed where limit_closed.name = limit_open.name returning until into closed_until;
    if closed_until is null or closed_until <= clock_timestamp() then return false; end if;
    perform gaia.next_number('gaia.limit_removal');
    perform pg_notify('gaia_limit', '');
    return true;
end $$;
