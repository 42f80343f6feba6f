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

-- Whether a lock's holder is alive. For a worker we look at its epoch and not at the time, so it keeps its locks if a clock jumps forward.
-- Any other holder (`the_worker` is null) is alive until `lease_end`.
create or replace function gaia.lock_lives(the_worker bigint, the_epoch integer, lease_end timestamptz) returns boolean
language sql stable as $$
    select case when the_worker is null then lease_end > statement_timestamp() else gaia.epoch_lives(the_worker, the_epoch) end $$;

-- Takes the advisory lock for a name, to the end of the transaction. The bytes of the lock class spell "GAIC".
-- A service that keeps its transaction open would block every other request for this name. So this waits at most 200 ms if
-- `patient`, and otherwise not at all. Returns whether the lock was taken.
create or replace function gaia.lock_name(the_name text, patient boolean) returns boolean
language plpgsql as $$
begin
    return pg_try_advisory_xact_lock(1195460931, hashtext(the_name)) or (patient and gaia.lock_name_slowly(the_name));
end $$;

create or replace function gaia.lock_name_slowly(the_name text) returns boolean
language plpgsql set lock_timeout = '200ms' as $$
begin
    perform pg_advisory_xact_lock(1195460931, hashtext(the_name));
    return true;
exception when lock_not_available then
    return false;
end $$;

-- Gives the lock to the first live request in its queue, or frees it if there is none. We delete the dead requests before that one, so that
-- no lower token is granted later. The caller must have called lock_name, and locked the name's row in gaia.lock if there is one.
-- Returns the new token. If the calling worker gets the lock, `heir` is the `request` that got it. We notify any other new holder.
create or replace function gaia.lock_pass(the_name text, after_number bigint, calling_worker bigint, out heir bigint, out token bigint)
language plpgsql as $$
declare
    head gaia.lock_waiter;
begin
    select * into head from gaia.lock_waiter
    where name = the_name and number > after_number and gaia.lock_lives(worker, epoch, until) and until > statement_timestamp()
      -- A service's request from before a failover may already have had the lock, in a commit that was lost. We must not grant its token
      -- twice, so we skip it, and the service must ask again. We keep workers' requests, because a worker knows which ones still wait.
      and (worker is not null or not gaia.may_have_ended(number))
    order by number
    limit 1;
    if not found then
        delete from gaia.lock_waiter where name = the_name;
        delete from gaia.lock where name = the_name;
        return;
    end if;
    delete from gaia.lock_waiter where name = the_name and number <= head.number;
    insert into gaia.lock (name, token, holder, worker, epoch, request, expires_at)
    values (the_name, head.number, head.holder, head.worker, head.epoch, head.request, statement_timestamp() + head.lease)
    on conflict (name) do update
    set token = excluded.token, holder = excluded.holder, worker = excluded.worker, epoch = excluded.epoch,
        request = excluded.request, expires_at = excluded.expires_at, acquired_at = clock_timestamp();
    token := head.number;
    if head.worker is null then
        perform pg_notify('gaia_lock', head.number::text);
    elsif head.worker = calling_worker then
        heir := head.request;
    else
        perform pg_notify('gaia_lock_' || head.worker, head.request::text);
    end if;
end $$;

-- If a lock's holder is gone, gives the lock to the next request. Returns whether anybody holds it now. The caller has called lock_name.
-- While a transaction that has called gaia.lock_check is still open, the lock stays with its old holder.
create or replace function gaia.lock_advance(the_name text, calling_worker bigint) returns boolean
language plpgsql as $$
declare
    held gaia.lock;
begin
    select * into held from gaia.lock where name = the_name;
    if found then
        if gaia.lock_lives(held.worker, held.epoch, held.expires_at) then return true; end if;
        perform from gaia.lock where name = the_name for update skip locked;
        if not found and exists (select from gaia.lock where name = the_name) then return true; end if;
    end if;
    return (gaia.lock_pass(the_name, coalesce(held.token, 0), calling_worker)).token is not null;
end $$;

-- Requests a name: takes it if it is free, or else draws a number and waits, if `wait` is above 0. The caller has called lock_name.
-- Answers: 'held', 'waiting', 'refused' (another holds it, and `wait` is 0), 'crowded' (too many requests wait).
create or replace function gaia.lock_ask(
    the_name text, the_holder text, the_worker bigint, the_epoch integer, the_request bigint, the_lease interval, wait interval,
    out answer text, out number bigint)
language plpgsql as $$
declare
    is_held boolean := exists (select from gaia.lock where name = the_name) or exists (select from gaia.lock_waiter where name = the_name);
begin
    if is_held then
        is_held := gaia.lock_advance(the_name, the_worker);
    end if;
    if not is_held then
        answer := 'held';
        number := gaia.next_number('gaia.lock_number');
        insert into gaia.lock (name, token, holder, worker, epoch, request, expires_at)
        values (the_name, number, the_holder, the_worker, the_epoch, the_request, statement_timestamp() + the_lease);
        return;
    end if;
    -- A worker repeats a request if the answer was lost. That request can already hold the name, or wait for it.
    select 'held', token into answer, number from gaia.lock
    where name = the_name and worker = the_worker and epoch = the_epoch and request = the_request;
    if found then return; end if;
    select 'waiting', waiter.number into answer, number from gaia.lock_waiter waiter
    where worker = the_worker and epoch = the_epoch and request = the_request;
    if found then return; end if;
    if wait <= interval '0' then
        answer := 'refused';
    elsif exists (select from gaia.lock_waiter where name = the_name offset gaia.lock_waiters_max() - 1) then
        answer := 'crowded';
    else
        answer := 'waiting';
        number := gaia.next_number('gaia.lock_number');
        insert into gaia.lock_waiter (name, number, holder, worker, epoch, request, lease, until)
        values (the_name, number, the_holder, the_worker, the_epoch, the_request, the_lease, statement_timestamp() + wait);
    end if;
end $$;

-- Requests many locks for a worker. Answers for each request: 'held', 'waiting', 'refused' or 'crowded' (see lock_ask), 'fenced' (the
-- worker's epoch has ended), or 'busy' (another transaction is changing this lock; ask again).
create or replace function gaia.lock_enter(
    the_worker bigint, the_epoch integer, names text[], requests bigint[], holders text[], waits_ms bigint[])
returns table (request bigint, answer text, token bigint)
language plpgsql as $$
declare
    asked record;
    patient boolean := true;
begin
    if not gaia.epoch_lives(the_worker, the_epoch) then
        return query select unnest(requests), 'fenced', null::bigint;
        return;
    end if;
    -- All calls lock the names in the same order, so that two of them cannot deadlock.
    for asked in
        select * from unnest(names, requests, holders, waits_ms) as given (name, request, holder, wait_ms)
        order by hashtext(given.name), given.name, given.request
    loop
        request := asked.request;
        if gaia.lock_name(asked.name, patient) then
            select * into answer, token
            from gaia.lock_ask(asked.name, asked.holder, the_worker, the_epoch, asked.request, null, gaia.from_ms(asked.wait_ms));
        else
            answer := 'busy';
            token := null;
            -- We have already waited 200 ms for this name. So that the batch stays fast, we do not wait for any of the remaining names.
            patient := false;
        end if;
        return next;
    end loop;
end $$;

-- Tells a worker the state of its waiting requests: 'held', 'waiting' or 'gone'. If a lock's holder is gone, we give the lock to the next
-- request here, so that a lost notification blocks nobody.
create or replace function gaia.lock_look(the_worker bigint, the_epoch integer, names text[], requests bigint[])
returns table (request bigint, answer text, token bigint)
language plpgsql as $$
declare
    seen record;
begin
    for seen in
        -- Read both tables in one statement. Otherwise we could miss a request that moves from gaia.lock_waiter to gaia.lock in between.
        select given.name, given.request, waiter.number is not null as waits,
            case when lock.worker = the_worker and lock.epoch = the_epoch and lock.request = given.request then lock.token end as token,
            lock.name is not null and gaia.lock_lives(lock.worker, lock.epoch, lock.expires_at) as taken
        from unnest(names, requests) as given (name, request)
        left join gaia.lock on lock.name = given.name
        left join gaia.lock_waiter waiter on waiter.worker = the_worker and waiter.epoch = the_epoch and waiter.request = given.request
        order by hashtext(given.name), given.name, given.request
    loop
        request := seen.request;
        token := seen.token;
        if token is null and seen.waits and not seen.taken and gaia.lock_name(seen.name, false) then
            perform gaia.lock_advance(seen.name, the_worker);
            select lock.token into token from gaia.lock
            where lock.name = seen.name and lock.worker = the_worker and lock.epoch = the_epoch and lock.request = seen.request;
        end if;
        answer := case when token is not null then 'held' when seen.waits then 'waiting' else 'gone' end;
        return next;
    end loop;
end $$;

-- Releases a worker's locks and withdraws its waiting requests. Answers: 'left' (done) or 'busy' (ask again). If another request of the
-- same worker gets the lock next, `heir` and `heir_token` are that request and its token.
create or replace function gaia.lock_leave(the_worker bigint, the_epoch integer, names text[], requests bigint[])
returns table (request bigint, answer text, heir bigint, heir_token bigint)
language plpgsql as $$
declare
    wanted record;
    held bigint;
    patient boolean := true;
begin
    for wanted in
        select * from unnest(names, requests) as given (name, request) order by hashtext(given.name), given.name, given.request
    loop
        request := wanted.request;
        answer := 'left';
        heir := null;
        heir_token := null;
        if not gaia.lock_name(wanted.name, patient) then
            answer := 'busy';
            patient := false;
        else
            delete from gaia.lock_waiter waiter where worker = the_worker and epoch = the_epoch and waiter.request = wanted.request;
            select token into held from gaia.lock
            where name = wanted.name and worker = the_worker and epoch = the_epoch and lock.request = wanted.request;
            if found then
                -- An open transaction that has called gaia.lock_check still locks this row. We then answer 'busy' instead of waiting.
                perform from gaia.lock where name = wanted.name for update skip locked;
                if found then
                    select * into heir, heir_token from gaia.lock_pass(wanted.name, held, the_worker) passed where passed.heir is not null;
                else
                    answer := 'busy';
                end if;
            end if;
        end if;
        return next;
    end loop;
end $$;

-- Lets an operator take a lock from its holder and give it to the next request. We wait for open transactions that have called lock_check.
-- Returns the old and the new holder. Returns no row if the lock is free, or is not held with `the_token` (null matches any token).
create or replace function gaia.lock_force(the_name text, the_token bigint)
returns table (token bigint, holder text, worker bigint, acquired_at timestamptz, heir_token bigint, heir_holder text)
language plpgsql as $$
begin
    perform pg_advisory_xact_lock(1195460931, hashtext(the_name));
    select lock.token, lock.holder, lock.worker, lock.acquired_at into token, holder, worker, acquired_at
    from gaia.lock where lock.name = the_name and lock.token = coalesce(the_token, lock.token)
    for update;
    if not found then return; end if;
    perform gaia.lock_pass(the_name, token, null);
    select lock.token, lock.holder into heir_token, heir_holder from gaia.lock where lock.name = the_name;
    return next;
end $$;

-- Checks a lock's name and the caller's grant, and takes the advisory lock. Each function for other services calls this first. We require
-- the isolation level read committed, so that those functions see what the previous holder of the advisory lock has committed.
create or replace function gaia.lock_begin(the_name text) returns void
language plpgsql as $$
begin
    if current_setting('transaction_isolation') <> 'read committed' then
        raise exception 'lock functions need the isolation level read committed, this transaction has %',
            current_setting('transaction_isolation')
            using errcode = 'LK003', hint = 'call them in a separate transaction';
    end if;
    if the_name is null or octet_length(the_name) not between 1 and 200 then
        raise exception 'the name of a lock must have 1 to 200 bytes' using errcode = '22023';
    end if;
    if gaia.needs_grants(gaia.caller()) then
        perform gaia.require_lock_grant(the_name);
    end if;
    if not gaia.lock_name(the_name, true) then
        raise exception 'another open transaction blocks the lock ''%''', the_name
            using errcode = '55P03', hint = 'try again; always call lock functions in short, separate transactions';
    end if;
end $$;

-- Checks the length of a lease or of a wait, and returns it.
create or replace function gaia.lock_span(what text, span interval) returns interval
language plpgsql immutable as $$
begin
    if span is null or span not between interval '100 milliseconds' and interval '1 day' then
        raise exception 'the % must be 100 ms to 1 day, not %', what, coalesce(span::text, 'null') using errcode = '22023';
    end if;
    return span;
end $$;

-- The functions from here to lock_check are for services of any kind; docs/how-to/locks.md documents them. They run with the rights of
-- the schema's owner, so a service needs only the role gaia_lock and a grant for the name.

-- Takes the lock if it is free. Returns its token, or null if another holds the lock or waits for it.
create or replace function gaia.lock_try(name text, holder text, lease interval) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    return (gaia.lock_ask(name, left(coalesce(holder, ''), 200), null, null, null, gaia.lock_span('lease', lease), interval '0')).number;
end $$;

-- Joins the queue for a lock, and returns the request's number. Once lock_poll returns true for that number, it is your fencing token.
create or replace function gaia.lock_queue(name text, holder text, lease interval, wait interval) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    replied pg_catalog.record;
begin
    perform gaia.lock_begin(name);
    replied := gaia.lock_ask(
        name, left(coalesce(holder, ''), 200), null, null, null, gaia.lock_span('lease', lease), gaia.lock_span('wait', wait));
    if replied.answer = 'crowded' then
        raise exception 'too many requests wait for the lock ''%''', name using errcode = 'LK002', hint = 'try again later';
    end if;
    return replied.number;
end $$;

-- Whether the request with this number holds the lock now. The number is its token.
create or replace function gaia.lock_poll(name text, number bigint) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    perform from gaia.lock_waiter waiter
    where waiter.name = lock_poll.name and waiter.number = lock_poll.number and waiter.until > statement_timestamp();
    if found then perform gaia.lock_advance(name, null); end if;
    perform from gaia.lock
    where lock.name = lock_poll.name and lock.token = lock_poll.number and gaia.lock_lives(lock.worker, lock.epoch, lock.expires_at);
    if found then return true; end if;
    perform from gaia.lock_waiter waiter
    where waiter.name = lock_poll.name and waiter.number = lock_poll.number and waiter.until > statement_timestamp();
    if found then return false; end if;
    raise exception 'request % no longer waits for the lock ''%''', number, name using errcode = 'LK001',
        hint = 'its wait or its lease has expired, an operator took the lock away, or the database failed over; request the lock again';
end $$;

-- Renews the lease, from now on. Returns false if the lock is no longer held with this token.
create or replace function gaia.lock_renew(name text, token bigint, lease interval) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    update gaia.lock set expires_at = statement_timestamp() + gaia.lock_span('lease', lease)
    where lock.name = lock_renew.name and lock.token = lock_renew.token and lock.expires_at > statement_timestamp();
    return found;
end $$;

-- Releases the lock, or leaves the queue. Returns false if there was nothing with this token.
create or replace function gaia.lock_release(name text, token bigint) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform gaia.lock_begin(name);
    delete from gaia.lock_waiter waiter where waiter.name = lock_release.name and waiter.number = lock_release.token;
    if found then return true; end if;
    perform from gaia.lock where lock.name = lock_release.name and lock.token = lock_release.token for update;
    if not found then return false; end if;
    perform gaia.lock_pass(name, token, null);
    return true;
end $$;

-- Raises an error unless the lock is held with this token. Call it in the transaction whose writes the lock protects. Nobody else can get
-- the lock until that transaction ends, because we lock its row. The lease can still be renewed meanwhile.
create or replace function gaia.lock_check(name text, token bigint) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    if gaia.needs_grants(gaia.caller()) then
        perform gaia.require_lock_grant(name);
    end if;
    perform from gaia.lock
    where lock.name = lock_check.name and lock.token = lock_check.token and gaia.lock_lives(lock.worker, lock.epoch, lock.expires_at)
    for key share;
    if not found then
        raise exception 'the lock ''%'' is not held with token %', name, token
            using errcode = 'LK001', hint = 'another process may hold it now: roll back, and stop the work that the lock protects';
    end if;
end $$;

-- Frees a worker's locks when its epoch ends. We delete dead holders and requests, and notify the first live request for each freed lock,
-- which then takes the lock itself. We skip rows that another transaction has locked. That is safe: whoever reads them sees they are dead.
create or replace function gaia.lock_sweep() returns trigger
language plpgsql as $$
begin
    delete from gaia.lock_waiter
    where (name, number) in (
        select name, number from gaia.lock_waiter
        where not gaia.lock_lives(worker, epoch, until) or until <= statement_timestamp()
        for update skip locked);
    perform pg_notify(coalesce('gaia_lock_' || head.worker, 'gaia_lock'), coalesce(head.request, head.number)::text)
    from gaia.lock, lateral (
        select waiter.worker, waiter.request, waiter.number from gaia.lock_waiter waiter
        where waiter.name = lock.name and gaia.lock_lives(waiter.worker, waiter.epoch, waiter.until)
        order by waiter.number
        limit 1) head
    where not gaia.lock_lives(lock.worker, lock.epoch, lock.expires_at);
    -- Another transaction may just have given a lock to a worker that registered after this statement began. We cannot see that worker, so
    -- it looks dead. But its lock has a new token, and we delete by name and token, so that lock stays.
    delete from gaia.lock
    where (name, token) in (select name, token from gaia.lock where not gaia.lock_lives(worker, epoch, expires_at) for update skip locked);
    return null;
end $$;
create or replace trigger worker_locks after update of epoch on gaia.worker
for each row when (old.epoch <> new.epoch) execute function gaia.lock_sweep();
