-- Locks by name, for the fleet's jobs and for any other service that can reach this database.
--
-- Each request for a lock draws a number from one sequence. A lock is granted in the order of these numbers, and the number is
-- the fencing token. So the tokens of a name always rise, also after a release, a crash, or an operator's intervention, and no
-- row is needed for a name that nobody holds. gaia.next_number keeps them rising after a failover or a restore.
--
-- The order holds because every change to a name is made under an advisory lock for that name (gaia.lock_name), held to the end
-- of the transaction. So a number is drawn only after all earlier changes are committed and visible.

-- How many requests can wait for one name.
create or replace function gaia.lock_waiters_max() returns integer language sql immutable as 'select 10000';

-- Whether an owner is alive. The epoch of a worker ends only when the leading dispatcher or the worker itself ends it, not when a
-- time has passed: if a clock is set forward, live workers must not lose their locks. `of_end` is the end of the lease, if the
-- holder is not a worker. Every role can call this, because 'gaia lock list' and 'gaia limit list' do. It reads gaia.worker with
-- the caller's rights.
create or replace function gaia.lock_lives(of_worker bigint, of_epoch integer, of_end timestamptz) returns boolean
language sql stable as $$
    select case when of_worker is null then of_end > statement_timestamp() else gaia.epoch_lives(of_worker, of_epoch) end
$$;

-- Takes the advisory lock for a name, to the end of the transaction. The bytes of the lock class spell "GAIC".
-- A service that keeps its transaction open would block every other request for this name. So this waits at most 200 ms if
-- `patient`, and otherwise not at all. Returns whether the lock was taken.
create or replace function gaia.lock_name(of_name text, patient boolean) returns boolean
language plpgsql as $$
begin
    return pg_try_advisory_xact_lock(1195460931, hashtext(of_name)) or (patient and gaia.lock_name_slowly(of_name));
end
$$;

create or replace function gaia.lock_name_slowly(of_name text) returns boolean
language plpgsql set lock_timeout = '200ms' as $$
begin
    perform pg_advisory_xact_lock(1195460931, hashtext(of_name));
    return true;
exception when lock_not_available then
    return false;
end
$$;

-- Grants a name to the first live request that waits, or frees it if there is none. The caller has called lock_name, and the
-- lock's row is absent or locked by the caller. Dead requests before the granted one are deleted, so that no lower number is
-- granted later. The new holder is notified, unless it is the calling worker, which reads the result.
create or replace function gaia.lock_pass(of_name text, after_number bigint, by_worker bigint, out heir bigint, out token bigint)
language plpgsql as $$
declare
    head gaia.lock_waiter;
begin
    select w.* into head
    from gaia.lock_waiter w
    where w.name = of_name and w.number > after_number and gaia.lock_lives(w.worker, w.epoch, w.until)
      and w.until > statement_timestamp()
      -- It may have had the lock in a commit that was lost. A worker knows which of its requests still wait; a service must ask again.
      and (w.worker is not null or not gaia.may_have_ended(w.number))
    order by w.number
    limit 1;
    if not found then
        delete from gaia.lock_waiter w where w.name = of_name;
        delete from gaia.lock l where l.name = of_name;
        return;
    end if;
    delete from gaia.lock_waiter w where w.name = of_name and w.number <= head.number;
    insert into gaia.lock as l (name, token, holder, worker, epoch, request, expires_at)
    values (of_name, head.number, head.holder, head.worker, head.epoch, head.request, statement_timestamp() + head.lease)
    on conflict (name) do update
    set token = excluded.token, holder = excluded.holder, worker = excluded.worker, epoch = excluded.epoch,
        request = excluded.request, expires_at = excluded.expires_at, acquired_at = clock_timestamp();
    token := head.number;
    if head.worker is null then
        perform pg_notify('gaia_lock', head.number::text);
    elsif head.worker = by_worker then
        heir := head.request;
    else
        perform pg_notify('gaia_lock_' || head.worker, head.request::text);
    end if;
end
$$;

-- Passes a name on if its holder is gone. The caller has called lock_name.
-- Returns whether the name is held now. A holder that is gone still counts while a write guarded by gaia.lock_check is running,
-- because that transaction locks the row until it commits.
create or replace function gaia.lock_advance(of_name text, by_worker bigint) returns boolean
language plpgsql as $$
declare
    held gaia.lock;
    heir record;
begin
    select l.* into held from gaia.lock l where l.name = of_name;
    if found then
        if gaia.lock_lives(held.worker, held.epoch, held.expires_at) then return true; end if;
        perform from gaia.lock l where l.name = of_name for update skip locked;
        if not found and exists (select from gaia.lock l where l.name = of_name) then return true; end if;
    end if;
    heir := gaia.lock_pass(of_name, coalesce(held.token, 0), by_worker);
    return heir.token is not null;
end
$$;

-- Requests a name: takes it if it is free, or else draws a number and waits, if `wait` is above 0. The caller has called
-- lock_name. Answers: 'held', 'waiting', 'refused' (held by another, and `wait` is 0), 'crowded' (too many requests wait).
create or replace function gaia.lock_ask(
    of_name text, of_holder text, of_worker bigint, of_epoch integer, of_request bigint, of_lease interval,
    wait interval, out answer text, out number bigint)
language plpgsql as $$
begin
    if exists (select from gaia.lock l where l.name = of_name) or exists (
        select from gaia.lock_waiter w where w.name = of_name)
    then
        if gaia.lock_advance(of_name, of_worker) then
            -- Is this a repeat of a request whose answer was lost?
            select l.token into number from gaia.lock l
            where l.name = of_name and l.worker = of_worker and l.epoch = of_epoch and l.request = of_request;
            if found then
                answer := 'held';
                return;
            end if;
            select w.number into number from gaia.lock_waiter w
            where w.worker = of_worker and w.epoch = of_epoch and w.request = of_request;
            if found then
                answer := 'waiting';
                return;
            end if;
            if wait <= interval '0' then
                answer := 'refused';
                return;
            end if;
            if (select count(*) from (
                    select from gaia.lock_waiter w where w.name = of_name limit gaia.lock_waiters_max()) as queue)
                >= gaia.lock_waiters_max()
            then
                answer := 'crowded';
                return;
            end if;
            answer := 'waiting';
            number := gaia.next_number('gaia.lock_number');
            insert into gaia.lock_waiter (name, number, holder, worker, epoch, request, lease, until)
            values (of_name, number, of_holder, of_worker, of_epoch, of_request, of_lease, statement_timestamp() + wait);
            return;
        end if;
    end if;
    answer := 'held';
    number := gaia.next_number('gaia.lock_number');
    insert into gaia.lock (name, token, holder, worker, epoch, request, expires_at)
    values (of_name, number, of_holder, of_worker, of_epoch, of_request, statement_timestamp() + of_lease);
end
$$;

-- For fleet workers: many requests in one call. Answers: those of lock_ask, 'fenced' (the epoch has ended), and 'busy' (another
-- transaction has the name's advisory lock; ask again).
create or replace function gaia.lock_enter(
    of_worker bigint, of_epoch integer, names text[], requests bigint[], holders text[], waits_ms bigint[])
returns table (request bigint, answer text, token bigint)
language plpgsql as $$
declare
    asked record;
    replied record;
    patient boolean := true;
begin
    if not gaia.lock_lives(of_worker, of_epoch, null) then
        return query select r, 'fenced', null::bigint from unnest(requests) as r;
        return;
    end if;
    -- All calls use the same order, so that two of them cannot deadlock.
    for asked in
        select a.* from unnest(names, requests, holders, waits_ms) as a (name, request, holder, wait_ms)
        order by hashtext(a.name), a.name, a.request
    loop
        request := asked.request;
        token := null;
        if gaia.lock_name(asked.name, patient) then
            replied := gaia.lock_ask(
                asked.name, asked.holder, of_worker, of_epoch, asked.request, null,
                asked.wait_ms * interval '1 millisecond');
            answer := replied.answer;
            token := replied.number;
        else
            answer := 'busy';
            -- Do not wait again for the rest of the batch.
            patient := false;
        end if;
        return next;
    end loop;
end
$$;

-- For fleet workers: the state of requests that wait. Answers: 'held', 'waiting', 'gone'. If a name's holder is gone, this passes
-- the name on, even if no notification came.
create or replace function gaia.lock_look(of_worker bigint, of_epoch integer, names text[], requests bigint[])
returns table (request bigint, answer text, token bigint)
language plpgsql as $$
declare
    seen record;
begin
    for seen in
        -- Both tables are read in one snapshot. With two, a waiter that becomes the holder in between could be in neither.
        select a.name, a.request, w.number is not null as waits,
            case when l.worker = of_worker and l.epoch = of_epoch and l.request = a.request then l.token end as token,
            l.name is not null and gaia.lock_lives(l.worker, l.epoch, l.expires_at) as taken
        from unnest(names, requests) as a (name, request)
        left join gaia.lock l on l.name = a.name
        left join gaia.lock_waiter w on w.worker = of_worker and w.epoch = of_epoch and w.request = a.request
        order by hashtext(a.name), a.name, a.request
    loop
        request := seen.request;
        token := seen.token;
        if token is null and seen.waits and not seen.taken and gaia.lock_name(seen.name, false) then
            perform gaia.lock_advance(seen.name, of_worker);
            select l.token into token from gaia.lock l
            where l.name = seen.name and l.worker = of_worker and l.epoch = of_epoch and l.request = seen.request;
        end if;
        answer := case when token is not null then 'held' when seen.waits then 'waiting' else 'gone' end;
        return next;
    end loop;
end
$$;

-- For fleet workers: releases locks and withdraws requests. Answers: 'left', 'busy' (ask again). If the name passed to another
-- request of the same worker, `heir` and `heir_token` are that request and its token.
create or replace function gaia.lock_leave(of_worker bigint, of_epoch integer, names text[], requests bigint[])
returns table (request bigint, answer text, heir bigint, heir_token bigint)
language plpgsql as $$
declare
    wanted record;
    held bigint;
    patient boolean := true;
begin
    for wanted in
        select a.* from unnest(names, requests) as a (name, request) order by hashtext(a.name), a.name, a.request
    loop
        request := wanted.request;
        answer := 'left';
        heir := null;
        heir_token := null;
        if not gaia.lock_name(wanted.name, patient) then
            answer := 'busy';
            patient := false;
        else
            delete from gaia.lock_waiter w
            where w.worker = of_worker and w.epoch = of_epoch and w.request = wanted.request;
            select l.token into held from gaia.lock l
            where l.name = wanted.name and l.worker = of_worker and l.epoch = of_epoch and l.request = wanted.request;
            if found then
                -- A guarded write that is still running locks this row.
                perform from gaia.lock l where l.name = wanted.name for update skip locked;
                if found then
                    select p.heir, p.token into heir, heir_token
                    from gaia.lock_pass(wanted.name, held, of_worker) as p
                    where p.heir is not null;
                else
                    answer := 'busy';
                end if;
            end if;
        end if;
        return next;
    end loop;
end
$$;

-- An operator takes a lock away from its holder, and the next request gets it. Waits for a guarded write that is running.
-- Returns the lock that was taken and its new holder; no row if nobody held it, or not with this token.
create or replace function gaia.lock_force(of_name text, of_token bigint)
returns table (
    token bigint, holder text, worker bigint, acquired_at timestamptz, heir_token bigint, heir_holder text)
language plpgsql as $$
begin
    perform pg_advisory_xact_lock(1195460931, hashtext(of_name));
    select l.token, l.holder, l.worker, l.acquired_at into token, holder, worker, acquired_at
    from gaia.lock l
    where l.name = of_name and l.token = coalesce(of_token, l.token)
    for update;
    if not found then return; end if;
    perform gaia.lock_pass(of_name, token, null);
    select l.token, l.holder into heir_token, heir_holder from gaia.lock l where l.name = of_name;
    return next;
end
$$;

-- The first step of all functions for other services. They need read committed to see what others have committed.
create or replace function gaia.lock_begin(of_name text) returns void
language plpgsql as $$
begin
    if current_setting('transaction_isolation') <> 'read committed' then
        raise exception 'lock functions need the isolation level read committed, this transaction has %',
            current_setting('transaction_isolation')
            using errcode = 'LK003', hint = 'call them in a separate transaction';
    end if;
    if of_name is null or octet_length(of_name) not between 1 and 200 then
        raise exception 'the name of a lock must have 1 to 200 bytes' using errcode = '22023';
    end if;
    if not gaia.lock_name(of_name, true) then
        raise exception 'another open transaction blocks the lock ''%''', of_name
            using errcode = '55P03', hint = 'try again; always call lock functions in short, separate transactions';
    end if;
end
$$;

create or replace function gaia.lock_span(what text, span interval) returns interval
language plpgsql immutable as $$
begin
    if span is null or span not between interval '100 milliseconds' and interval '1 day' then
        raise exception 'the % must be 100 ms to 1 day, not %', what, coalesce(span::text, 'null') using errcode = '22023';
    end if;
    return span;
end
$$;

-- The functions from here to lock_check are for services of any kind; docs/how-to/locks.md documents them. They run with the rights of
-- the schema's owner, so a service needs "usage" on the schema and nothing else.

-- Takes the lock if it is free. Returns its token, or null if another holds the lock or waits for it.
create or replace function gaia.lock_try(name text, holder text, lease interval) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    replied record;
begin
    perform gaia.lock_begin(name);
    replied := gaia.lock_ask(
        name, left(coalesce(holder, ''), 200), null, null, null, gaia.lock_span('lease', lease), interval '0');
    return case when replied.answer = 'held' then replied.number end;
end
$$;

-- Joins the queue for a lock. Returns a number, which is the token as soon as lock_poll returns true.
create or replace function gaia.lock_queue(name text, holder text, lease interval, wait interval) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    replied record;
begin
    perform gaia.lock_begin(name);
    replied := gaia.lock_ask(
        name, left(coalesce(holder, ''), 200), null, null, null, gaia.lock_span('lease', lease),
        gaia.lock_span('wait', wait));
    if replied.answer = 'crowded' then
        raise exception 'too many requests wait for the lock ''%''', name using errcode = 'LK002', hint = 'try again later';
    end if;
    return replied.number;
end
$$;

-- Whether the request with this number holds the lock now. The number is its token.
create or replace function gaia.lock_poll(name text, number bigint) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    perform from gaia.lock_waiter w
    where w.name = lock_poll.name and w.number = lock_poll.number and w.until > statement_timestamp();
    if found then perform gaia.lock_advance(name, null); end if;
    perform from gaia.lock l
    where l.name = lock_poll.name and l.token = lock_poll.number
      and gaia.lock_lives(l.worker, l.epoch, l.expires_at);
    if found then return true; end if;
    perform from gaia.lock_waiter w
    where w.name = lock_poll.name and w.number = lock_poll.number and w.until > statement_timestamp();
    if found then return false; end if;
    raise exception 'request % no longer waits for the lock ''%''', number, name
        using errcode = 'LK001',
            hint = 'its wait or its lease has expired, an operator took the lock away, or the database failed over; request the lock again';
end
$$;

-- Renews the lease, from now on. Returns false if the lock is no longer held with this token.
create or replace function gaia.lock_renew(name text, token bigint, lease interval) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    update gaia.lock l
    set expires_at = statement_timestamp() + gaia.lock_span('lease', lease)
    where l.name = lock_renew.name and l.token = lock_renew.token and l.expires_at > statement_timestamp();
    return found;
end
$$;

-- Releases the lock, or leaves the queue. Returns false if there was nothing with this token.
create or replace function gaia.lock_release(name text, token bigint) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    delete from gaia.lock_waiter w where w.name = lock_release.name and w.number = lock_release.token;
    if found then return true; end if;
    perform from gaia.lock l where l.name = lock_release.name and l.token = lock_release.token for update;
    if not found then return false; end if;
    perform gaia.lock_pass(name, token, null);
    return true;
end
$$;

-- Guards a write: call it in the transaction that writes. Nobody else can get the lock until that transaction ends, because the
-- lock's row must be locked "for update" to pass it on. The lease can be renewed meanwhile.
create or replace function gaia.lock_check(name text, token bigint) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform from gaia.lock l
    where l.name = lock_check.name and l.token = lock_check.token
      and gaia.lock_lives(l.worker, l.epoch, l.expires_at)
    for key share;
    if not found then
        raise exception 'the lock ''%'' is not held with token %', name, token
            using errcode = 'LK001',
                hint = 'another process may hold it now: roll back, and stop the work that the lock protects';
    end if;
end
$$;

-- When a worker's epoch ends, its locks are free. This deletes dead rows and notifies the first live request for each free name,
-- which then takes the lock itself. Rows that another transaction has locked stay, but still count as dead.
create or replace function gaia.lock_sweep() returns trigger
language plpgsql as $$
begin
    delete from gaia.lock_waiter w
    where (w.name, w.number) in (
        select d.name, d.number from gaia.lock_waiter d
        where not gaia.lock_lives(d.worker, d.epoch, d.until) or d.until <= statement_timestamp()
        for update of d skip locked);
    perform pg_notify(
        case when w.worker is null then 'gaia_lock' else 'gaia_lock_' || w.worker end,
        coalesce(w.request, w.number)::text)
    from gaia.lock l
    cross join lateral (
        select h.worker, h.request, h.number from gaia.lock_waiter h
        where h.name = l.name and gaia.lock_lives(h.worker, h.epoch, h.until)
        order by h.number
        limit 1) as w
    where not gaia.lock_lives(l.worker, l.epoch, l.expires_at);
    -- By token: the lock may just have passed to a worker that this statement cannot see yet.
    delete from gaia.lock l
    where (l.name, l.token) in (
        select d.name, d.token from gaia.lock d
        where not gaia.lock_lives(d.worker, d.epoch, d.expires_at)
        for update of d skip locked);
    return null;
end
$$;
create or replace trigger worker_locks after update of epoch on gaia.worker
for each row when (old.epoch <> new.epoch) execute function gaia.lock_sweep();

revoke execute on function
    gaia.lock_waiters_max, gaia.lock_name, gaia.lock_name_slowly, gaia.lock_pass, gaia.lock_advance, gaia.lock_ask, gaia.lock_enter,
    gaia.lock_look, gaia.lock_leave, gaia.lock_force, gaia.lock_begin, gaia.lock_span, gaia.lock_sweep
from public;
