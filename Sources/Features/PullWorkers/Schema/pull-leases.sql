-- Who pull workers are: their views, and how they register. A refused request raises an error with an SQLSTATE of class GA: see
-- `PullRefusal`.

-- Refuses a Swift worker for a subsystem that pull workers serve. Every Swift worker runs this, so it must use no table of this feature.
create or replace function gaia.check_worker_mode() returns trigger
language plpgsql as $$
declare
    pulled text;
begin
    -- Waits while a subsystem is being switched to pull workers: see `SQL.subsystemLock`.
    perform pg_advisory_xact_lock_shared(x'47414957'::integer, 0);
    select name into pulled from gaia.subsystem where name = any (new.subsystems) and is_remote;
    if found then
        raise exception 'pull workers serve the subsystem %; to switch it to Swift workers: %', pulled,
            gaia.shell_command('gaia subsystem set %s --swift', pulled) using errcode = 'GA007';
    end if;
    return new;
end $$;
create or replace trigger worker_mode before insert or update of epoch on gaia.worker
for each row when (new.mode = 'push' and new.state <> 'gone') execute function gaia.check_worker_mode();

-- Pull workers whose epoch has not ended. Only those with the status 'ready' get jobs.
create or replace view gaia.live_pull_worker as
select id, epoch, name, host, subsystems, slots, lease_until, pull.types, principal, profile, busy_until,
    case when state = 'draining' then 'draining'
        when busy_until > now() then 'busy'
        else 'ready' end as status
from gaia.worker, lateral (select * from gaia.pull_worker where pull_worker.worker = worker.id offset 0) pull
where state <> 'gone';

-- Pull workers that can take another job now: they have a free slot, and no job that must run alone.
create or replace view gaia.free_pull_worker as
select id, subsystems, types, held.jobs
from gaia.live_pull_worker live,
    lateral (
        select count(*) as jobs, bool_or(must_run_alone) as has_alone from gaia.backlog where worker = live.id and epoch = live.epoch) held
where status = 'ready' and held.jobs < slots and held.has_alone is not true;

-- The jobs that pull workers run. A statement must name one worker, or read the claims of all.
-- The subqueries name their columns, because PostgreSQL sets up each column of `select *` for every call, even if nobody reads it.
create or replace view gaia.pull_claim as
select subsystem, key, worker, epoch, token, request, taken_at, priority, turn, type, payload, attempt, attempts_max, subject, traceparent,
    progress, claimed_at, aged_from, headers, created_at
from gaia.pull_worker, lateral (
    select subsystem, key, epoch, request, taken_at, priority, turn from gaia.backlog where worker = pull_worker.worker offset 0
) entry, lateral (
    select token, type, payload, attempt, attempts_max, subject, traceparent, progress, claimed_at, aged_from, headers, created_at
    from gaia.job
    where subsystem = entry.subsystem and key = entry.key and (state, worker, epoch) = ('running', pull_worker.worker, entry.epoch)
    offset 0
) job;

-- The next two functions are lookups like those in lookups.functions.sql.
create or replace function gaia.live_pull_worker_by_id(the_worker bigint) returns setof gaia.live_pull_worker
language sql stable as $$ select * from gaia.live_pull_worker where id = the_worker offset 0 $$;

create or replace function gaia.pull_claims_of(the_worker bigint, the_epoch integer) returns setof gaia.pull_claim
language sql stable as $$ select * from gaia.pull_claim where worker = the_worker and epoch = the_epoch offset 0 $$;

-- The request to cancel a job, if its worker must hear of it. A job that undoes its steps must not be interrupted.
create or replace function gaia.interrupting_cancellation(the_subsystem text, the_key text) returns table (reason text)
language sql stable as $$
    select reason from gaia.cancellation_by_key(the_subsystem, the_key) request
    where (select undo_reason is null from gaia.step_summary(request.subsystem, request.key))
$$;

-- Workers of the same kind serve the same subsystems and types. So a search for a job's worker can skip a whole kind.
create or replace function gaia.worker_kind(subsystems text[], types text[]) returns bigint
language sql immutable as $$ select hash_array_extended(subsystems || types, 0) $$;

-- A worker's row, if this principal has registered the worker.
create or replace function gaia.owned_worker(the_principal text, the_worker bigint) returns setof gaia.worker
language sql stable as $$
    select * from gaia.worker
    where id = the_worker and the_principal = (select principal from gaia.pull_worker where worker = the_worker) offset 0
$$;

-- The first of these subsystems for which a caller has no grant, or null. `scopes` has the scopes of the caller's grants `work:`.
create or replace function gaia.missing_work_grant(scopes text[], subsystems text[], the_name text) returns text
language plpgsql immutable as $$
declare
    subsystem text;
begin
    foreach subsystem in array subsystems loop
        if not scopes && array['*', subsystem, subsystem || '@' || the_name] then
            return subsystem;
        end if;
    end loop;
    return null;
end $$;

-- Raises an error if a grant is missing. Its message is the scope of that grant.
create or replace function gaia.check_work_grants(scopes text[], worker gaia.worker) returns void
language plpgsql as $$
declare
    missing constant text := gaia.missing_work_grant(scopes, worker.subsystems, worker.name);
begin
    if missing is not null then
        raise exception '%@%', missing, worker.name using errcode = 'GA004';
    end if;
end $$;

-- Checks that the principal owns the worker, still has its grants and, unless `the_epoch` is null, that this epoch has not ended.
create or replace function gaia.check_pull_worker(the_principal text, scopes text[], the_worker bigint, the_epoch integer)
returns gaia.worker
language plpgsql as $$
declare
    caller gaia.worker;
begin
    select * into caller from gaia.owned_worker(the_principal, the_worker);
    if not found then
        raise exception 'no worker % is registered with this token; register with POST /v1/workers', the_worker using errcode = 'GA001';
    end if;
    perform gaia.check_work_grants(scopes, caller);
    if the_epoch is not null and (caller.epoch <> the_epoch or caller.state = 'gone') then
        raise exception 'this worker has no lease in epoch %, and others may run its jobs; stop them and register again',
            the_epoch using errcode = 'GA002';
    end if;
    return caller;
end $$;

-- Gives the jobs of a worker's ended epochs to others at once. Without this call, the leader's gaia.sweep_backlog does it later.
create or replace function gaia.rescue_pulled(the_worker bigint) returns void
language plpgsql as $$
declare
    lost record;
begin
    for lost in
        select subsystem, array_agg(key) as keys, array_agg(taken_at) as taken_ats
        from gaia.backlog where worker = the_worker and not gaia.epoch_lives(worker, epoch)
        group by subsystem order by subsystem
    loop
        perform gaia.lock_backlog(lost.subsystem);
        perform gaia.rescue(lost.subsystem, lost.keys);
        perform gaia.settle(lost.subsystem, lost.keys, lost.taken_ats, false);
    end loop;
end $$;

-- The new value of the column `resent` when the jobs of a request are sent once more. With a null request, all jobs are sent again.
create or replace function gaia.resent_again(pull gaia.pull_worker, the_epoch integer, the_request text) returns jsonb
language plpgsql stable as $$
begin
    return (
        select coalesce(jsonb_object_agg(request, more) filter (where more > 0), '{}')
        from (
            select request, coalesce((pull.resent ->> request)::integer, 0) + coalesce(request = the_request, true)::integer as more
            from gaia.pull_claim where worker = pull.worker and epoch = the_epoch group by request
        ) counted);
end $$;

-- Raises an error unless a pull worker can register for these subsystems.
create or replace function gaia.check_pull_subsystems(names text[], has_types boolean) returns void
language plpgsql as $$
declare
    pushed text;
begin
    select given into pushed from unnest(names) given where not exists (select from gaia.subsystem where name = given and is_remote);
    if found and not exists (select from gaia.subsystem where name = pushed)
        and not exists (select from gaia.worker where pushed = any (subsystems)) then
        raise exception 'the subsystem % is not set up for pull workers; to add it: %', pushed,
            gaia.shell_command('gaia subsystem add %s --pull', pushed) using errcode = 'GA007';
    elsif found then
        raise exception 'Swift workers serve the subsystem %; to switch it: %', pushed,
            gaia.shell_command('gaia subsystem set %s --pull', pushed) using errcode = 'GA007';
    elsif has_types and exists (select from gaia.pull_subsystem where name = any (names) and is_built_in) then
        raise exception 'the fleet itself defines the types of one of these subsystems; register without ''types''' using errcode = 'GA006';
    end if;
end $$;

-- Raises an error if a principal cannot have another live worker. Retention keeps workers for days, which is too long for a client that
-- registers and leaves in a loop. So this also deletes the principal's oldest workers that are gone.
create or replace function gaia.make_room_for_worker(the_principal text, workers_max integer) returns void
language plpgsql as $$
begin
    if (select count(*) from gaia.live_pull_worker where principal = the_principal) >= workers_max then
        raise exception 'this token has % live workers; let some leave, or raise pull.workers', workers_max using errcode = 'GA008';
    end if;
    with deleted as (
        delete from gaia.worker
        where id = any (array(
            select id from gaia.worker
            where state = 'gone' and not exists (select from gaia.backlog where backlog.worker = worker.id) and id = any (array(
                select worker from gaia.pull_worker where principal = the_principal order by worker desc offset 10 * workers_max))
            for update skip locked))
        returning id
    )
    delete from gaia.pull_worker where worker = any (array(select id from deleted));
end $$;

-- Registers a pull worker. If a live worker has this name and host, the caller takes its place. The jobs of that worker count as crashed,
-- unless the caller continues them. `the_profile` is a `PullProfile` without its types; `the_types` has their schemas by name.
create or replace function gaia.register_pull_worker(
    the_principal text, scopes text[], the_profile jsonb, the_types jsonb, lease_ms bigint, workers_max integer
) returns gaia.worker
language plpgsql as $$
declare
    wanted constant gaia.worker := jsonb_populate_record(null::gaia.worker, the_profile);
    lease_end constant timestamptz := now() + gaia.from_ms(lease_ms);
    previous constant bigint := the_profile ->> 'previous';
    -- The row that the caller gets. At first it is the live worker with this name, if there is one.
    stored gaia.worker;
    is_drained boolean;
    -- Whether that live worker is the caller's process. Null if one of them has sent no `instance`.
    is_same boolean;
    -- The principals whose grants reserve the name, hashed like `the_principal`.
    owners constant text[] := array(
        select encode(gaia.text_hash(principal), 'hex') from gaia.token, unnest(grants) granted
        where substring(granted from '^work:[^@]*@(.*)') = wanted.name and (expires_at is null or expires_at > now()));
begin
    perform gaia.check_work_grants(scopes, wanted);
    perform gaia.check_pull_subsystems(wanted.subsystems, the_types <> '{}');
    if owners <> '{}' and not exists (select from unnest(scopes) scope where substring(scope from '@(.*)') = wanted.name) then
        raise exception 'the name ''%'' is reserved by the grant of another token; choose another name', wanted.name
            using errcode = 'GA003';
    end if;
    -- One registration of a principal, and of a name, at a time.
    perform pg_advisory_xact_lock(x'47414952'::integer, hashtext(the_principal));
    perform pg_advisory_xact_lock(x'47414950'::integer, hashtext(wanted.name));
    if the_principal = any (owners) then
        -- A worker that took the name before it was reserved goes on under another name.
        update gaia.worker set name = left(name, 40) || '-' || left(gen_random_uuid()::text, 8)
        from gaia.pull_worker
        where name = wanted.name and mode = 'remote' and state <> 'gone' and pull_worker.worker = worker.id and principal <> all (owners);
    end if;
    select * into stored from gaia.worker where name = wanted.name and mode = 'remote' and state <> 'gone' for no key update;
    if found and (stored.host <> wanted.host or not exists (select from gaia.owned_worker(the_principal, stored.id))) then
        raise exception 'the name ''%'' is in use %; choose another name, or wait until its lease has ended', stored.name,
            case when stored.host = wanted.host then 'with another token' else format('on the host ''%s''', stored.host) end
            using errcode = 'GA003';
    end if;
    -- This lock also waits for a claim that is in progress.
    select drained, profile ->> 'instance' = the_profile ->> 'instance' into is_drained, is_same
    from gaia.pull_worker where worker = stored.id for no key update;
    -- The caller had this name, and another process has taken it. If the caller took it back, they would end each other's epochs forever.
    if coalesce(not is_same, stored.id <> previous)
        and exists (select from gaia.owned_worker(the_principal, previous) where name = wanted.name and host = wanted.host) then
        raise exception 'another process has registered as ''%'' since; give each process its own name', stored.name
            using errcode = 'GA003';
    end if;
    if stored.id is not null then
        -- The caller gets or ends the jobs of that worker, so it needs their grants. Another JWT of the same user can have fewer grants.
        stored.subsystems := array(select distinct subsystem from gaia.pull_claim where worker = stored.id and epoch = stored.epoch);
        perform gaia.check_work_grants(scopes, stored);
        if is_same or stored.id = previous or the_profile -> 'continues' = 'true' then
            null;
        elsif stored.subsystems <> '{}' then
            -- End the worker as if its lease had expired. The caller needs a new id: a worker that begins another epoch has not crashed.
            update gaia.worker set epoch = epoch + 1, state = 'gone', gone_at = now(), gone_reason = 'lost', lease_until = now()
            where id = stored.id;
            perform gaia.rescue_pulled(stored.id);
            stored := null;
        elsif not is_same then
            -- With a new epoch, a late request of the other process, such as its 'leave', changes nothing.
            update gaia.worker set epoch = epoch + 1 where id = stored.id;
        end if;
    end if;
    if stored.id is null then
        perform gaia.make_room_for_worker(the_principal, workers_max);
        -- A process that was only cut off begins a new epoch in its old row. Then gaia.has_survived does not blame its jobs.
        update gaia.worker
        set epoch = epoch + 1, state = case when drained then 'draining' else 'live' end, gone_at = null, gone_reason = null
        from gaia.pull_worker
        where id = previous and name = wanted.name and host = wanted.host and pull_worker.worker = worker.id and principal = the_principal
        returning worker.* into stored;
    end if;
    if stored.id is null then
        insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until, mode, state)
        values (
            wanted.name, wanted.host, 0, '', wanted.subsystems, wanted.slots, lease_end, 'remote',
            case when is_drained then 'draining' else 'live' end)
        returning * into stored;
    end if;
    update gaia.worker
    set subsystems = wanted.subsystems, slots = wanted.slots, lease_until = lease_end, renewed_at = now(), types = the_types,
        types_hash = gaia.text_hash(the_types::text), release = the_profile ->> 'release', version = the_profile ->> 'kind'
    where id = stored.id
    returning * into stored;
    -- A new release can take over the row of the old one.
    update gaia.cron set declared_by = array_remove(declared_by, stored.id)
    where name = any (array(select jsonb_array_elements_text(profile -> 'schedules') from gaia.pull_worker where worker = stored.id))
      and (the_profile -> 'schedules' ? name) is not true;
    if the_profile ? 'schedules' then
        perform gaia.declare_schedules(stored.id, array(select jsonb_array_elements_text(the_profile -> 'schedules')));
    end if;

    insert into gaia.pull_worker (worker, principal, profile, types, drained)
    values (
        stored.id, the_principal, the_profile, (select array_agg(type order by type) from jsonb_object_keys(the_types) type),
        is_drained is true)
    on conflict (worker) do update
    -- The response to a registration has all jobs of the worker again.
    set profile = excluded.profile, types = excluded.types, poll = pull_worker.poll + 1,
        resent = gaia.resent_again(pull_worker, stored.epoch, null);
    if the_types <> '{}' then
        -- `SQL.pullTypes` follows, and must see the other workers that have these types.
        perform pg_advisory_xact_lock(x'47414959'::integer, 0);
    end if;
    return stored;
end $$;

-- Runs after the types of a registration were stored. Refuses more types than a subsystem can have, and a type that asks to be repeatable
-- although its subsystem is not.
create or replace function gaia.check_pull_types(subsystems text[], types_max integer, repeatable_types text[]) returns void
language plpgsql as $$
declare
    crowded text;
    refused text;
begin
    select type into refused from unnest(repeatable_types) type
    where exists (select from gaia.pull_subsystem where name = split_part(type, '.', 1) and not repeatable);
    if found then
        raise exception '% cannot be repeatable, because its subsystem is not; to change that: %', refused,
            gaia.shell_command('gaia subsystem set %s --repeatable', split_part(refused, '.', 1)) using errcode = 'GA006';
    end if;
    select subsystem into crowded from unnest(subsystems) subsystem
    where (select count(*) from gaia.job_type where starts_with(name, subsystem || '.')) > types_max;
    if found then
        raise exception 'the subsystem % can have at most % types; remove old ones with: gaia types remove TYPE', crowded, types_max
            using errcode = 'GA006';
    end if;
end $$;
