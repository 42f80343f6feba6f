-- Keeps tokens rising across failovers and restores. A database that goes back in time forgets tokens that workers still use. So after
-- any restart, failover or restore, tokens jump to the current time in microseconds since 1970. We issue less than one token a microsecond,
-- so the new tokens are higher than all forgotten ones, even if the same backup is restored twice.
--
-- Every other counter jumps in the same way: ids, the order of a group, the numbers of questions. So none of them repeats a number that
-- somebody has seen. That also covers logical replication, which copies the rows and lets each sequence begin at 1 again.

-- A rented server can refuse the functions about its WAL and its control file, with any error. We then cannot tell a restart from a
-- failover, so we assume a failover: the server's start time stands in for its timeline. This runs as the owner, because all roles must
-- get the same answer.
create or replace function gaia.wal_timeline() returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    return left(pg_walfile_name(pg_current_wal_lsn()), 8);
exception when others then
    -- A standby has no timeline of its own yet.
    if pg_is_in_recovery() then
        raise;
    end if;
    return extract(epoch from pg_postmaster_start_time());
end $$;

-- When the server started, or replayed its last commit as a standby. If it does not tell us, we use the time when the leader noticed it.
create or replace function gaia.serving_since() returns timestamptz
language plpgsql as $$
begin
    return greatest(pg_postmaster_start_time(), pg_last_xact_replay_timestamp());
exception when others then
    return greatest(pg_postmaster_start_time(), (select max(noticed_at) from gaia.timeline));
end $$;

-- Identifies the current server and database. A failover or a recovery changes the WAL timeline. Restoring a dump changes one of the OIDs.
create or replace view gaia.server as
select pg_postmaster_start_time() as started_at, gaia.wal_timeline() as wal_timeline,
    (select oid from pg_database where datname = current_database()) as database_oid, 'gaia.timeline'::regclass::oid as table_oid;

-- Returns a name for the current server, and raises GA009 if `expected` has another name. A transaction calls this if it relies on earlier
-- commits, which another server may not have: see `EnqueuedJobs`.
-- The name has the start time, so a plain restart changes it too. The rest would not be enough: two standbys can be promoted to the same
-- timeline, and a copy of the server's files keeps its timeline.
create or replace function gaia.require_server(expected text[]) returns text
language plpgsql as $$
declare
    here constant pg_catalog.text := (
        select concat_ws('-', extract(epoch from started_at), wal_timeline, database_oid, table_oid) from gaia.server);
begin
    if here <> any (expected) then
        raise exception 'the database has restarted or failed over, and may have lost the jobs that this attempt has enqueued; %',
            'enqueue them again, and then repeat this request with the new enqueued_on' using errcode = 'GA009';
    end if;
    return here;
end $$;

-- Returns the lowest token that can be issued now. The value is correct right after a failover or a restore, even before the leader has
-- noticed it. The function writes nothing, so a rollback cannot undo it, and it blocks nobody.
create or replace function gaia.token_floor() returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    known gaia.timeline;
    clock bigint;
begin
    select * into known from gaia.timeline order by id desc limit 1;
    if not found then
        return 0;
    end if;
    if (known.started_at, known.wal_timeline, known.database_oid, known.table_oid)
        = (select started_at, wal_timeline, database_oid, table_oid from gaia.server) then
        return known.token_floor;
    end if;
    clock := extract(epoch from clock_timestamp()) * 1e6;
    -- Use the clock, unless it is behind the last floor. Then jump far enough to pass all tokens that were issued since that floor.
    return case when clock > known.token_floor then clock else known.token_floor + 1e10 end;
end $$;

-- Gives the value of gaia.token_floor() at a quarter of the cost, as long as the server is unchanged. No row means 0.
-- To save a query of pg_database, we look for the database's OID in the table's file path.
create or replace view gaia.current_floor as
select case
    when started_at = pg_postmaster_start_time() and table_oid = tableoid
        and pg_relation_filepath(tableoid) like '%/' || database_oid || '/%'
    then token_floor else gaia.token_floor() end as token
from gaia.timeline order by id desc limit 1;

-- Like nextval, but the number is never below gaia.token_floor(). Use it for every sequence.
create or replace function gaia.next_number(counter regclass) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    lowest bigint := (select token from gaia.current_floor);
    number bigint := nextval(counter);
begin
    if number < lowest then
        begin
            -- Only one session at a time moves the sequence, so that nobody sets it back. The bytes of the lock class spell "GAIT".
            perform pg_advisory_xact_lock(1195460948, 0);
            lowest := gaia.token_floor();
            number := nextval(counter);
            -- If another session has moved the sequence meanwhile, do not set it again: others may be drawing numbers without the lock.
            if number < lowest then
                number := setval(counter, lowest);
            end if;
            -- Rolling back this block frees the lock, although the caller's transaction goes on. A rollback does not undo setval.
            raise sqlstate 'GA000';
        exception when sqlstate 'GA000' then
            null;
        end;
    end if;
    return number;
end $$;

-- Whether a token may have been issued before a failover or a restore. If so, its claim or lock may have ended in a commit that was lost.
-- Between such an event and the moment when the leader notices it, we return true for every token.
create or replace function gaia.may_have_ended(token bigint) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (select from gaia.timeline where cause in ('failover', 'restore') and token < token_floor)
        or exists (
            select from (select * from gaia.timeline order by id desc limit 1) known, gaia.server
            where (known.wal_timeline, known.database_oid, known.table_oid) <> (server.wal_timeline, server.database_oid, server.table_oid))
$$;

-- Whether the current server has taken over from the `known` one in a way that loses no commits. That is so after a clean restart, also
-- if a rented server hides its timeline. It is also so after a switch to a synchronous standby. A recovery to an earlier time looks the
-- same as that switch, except that the leader's last renewal is old.
create or replace function gaia.is_orderly_change(known gaia.timeline) returns boolean
language sql stable as $$
    select (known.database_oid, known.table_oid) = (database_oid, table_oid) and (
        exists (select from gaia.intact)
        or known.is_synchronous and exists (select from gaia.leader where renewed_at > now() - interval '2 minutes'))
    from gaia.server
$$;

-- Whether the attempt with this token may have written steps that a failover or a restore has lost. Unlike gaia.may_have_ended, it trusts
-- an orderly change. Otherwise, after each planned switch, all jobs that ran then would need an operator when they are cancelled.
create or replace function gaia.may_have_lost_steps(token bigint) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (select from gaia.timeline where cause in ('failover', 'restore') and token < token_floor and not is_orderly)
        -- The leader has not noticed the change yet.
        or gaia.may_have_ended(~(1::bigint << 63))
            and not (select gaia.is_orderly_change(known) from gaia.timeline known order by id desc limit 1)
$$;

-- Whether a failover or a restore may have lost the commits made at `moment`. If the leader has not noticed the event yet, we suspect
-- everything since its last renewal. We allow a second's margin, because `moment` can come from another machine's clock.
create or replace function gaia.may_have_lost(moment timestamptz) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (
            select from gaia.timeline
            where cause in ('failover', 'restore') and moment between lost_since - interval '1 second' and noticed_at)
        -- With the largest bigint as the token, this is true only if there was a failover or a restore that the leader has not noticed.
        or gaia.may_have_ended(~(1::bigint << 63))
            and moment >= (select greatest(max(noticed_at), (select renewed_at from gaia.leader)) from gaia.timeline) - interval '1 second'
$$;

-- Records a restart, crash, failover or restore, if there was one, and returns the new row. The leader calls this before it renews its
-- term. So the last renewal in gaia.leader is from before the event, and only commits after that renewal can be lost.
create or replace function gaia.check_timeline() returns setof gaia.timeline
language plpgsql as $$
declare
    known gaia.timeline;
    here gaia.server;
    is_intact constant boolean := exists (select from gaia.intact);
    has_standby constant boolean := current_setting('synchronous_standby_names') <> ''
        and current_setting('synchronous_commit') not in ('off', 'local');
    was_orderly boolean;
    system bigint;
    why text;
begin
    select * into known from gaia.timeline order by id desc limit 1;
    select * into here from gaia.server;
    was_orderly := gaia.is_orderly_change(known);
    if not is_intact then
        insert into gaia.intact default values on conflict do nothing;
    end if;
    if (known.started_at, known.wal_timeline, known.database_oid, known.table_oid)
        = (here.started_at, here.wal_timeline, here.database_oid, here.table_oid) then
        if known.is_synchronous <> has_standby then
            update gaia.timeline set is_synchronous = has_standby where id = known.id;
        end if;
        return;
    end if;
    begin
        system := (pg_control_system()).system_identifier;
    exception when others then
        -- Without the server's id, we cannot tell a restart from a restore on another server. So we assume that commits were lost.
        system := null;
    end;
    why := case
        when known.id is null then 'first'
        when (known.system_id, known.database_oid, known.table_oid) <> (system, here.database_oid, here.table_oid) then 'restore'
        when known.wal_timeline <> here.wal_timeline or system is null then 'failover'
        when is_intact then 'restart'
        else 'crash' end;
    return query
    insert into gaia.timeline (
        id, started_at, wal_timeline, database_oid, table_oid, system_id, cause, token_floor, lost_since, is_synchronous, is_orderly)
    values (
        coalesce(known.id, 0) + 1, here.started_at, here.wal_timeline, here.database_oid, here.table_oid, coalesce(system, 0), why,
        gaia.token_floor(),
        case when why not in ('first', 'restart') then greatest(known.noticed_at, (select renewed_at from gaia.leader)) end,
        has_standby, why = 'failover' and was_orderly)
    on conflict do nothing
    returning *;
end $$;
