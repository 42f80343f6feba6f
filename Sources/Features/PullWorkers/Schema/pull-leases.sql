-- Who pull workers are: their views, and how they register. A refused request raises an error with an SQLSTATE of class GA: see
-- `PullRefusal`.

-- Only one kind of worker serves a subsystem.
create or replace function gaia.check_worker_mode() returns trigger
language plpgsql as $$
declare
    pulled text;
begin
    -- Waits for a switch that is in progress: see `SQL.subsystemPull`.
    lock table gaia.pull_subsystem in share mode;
    select s.name into pulled from gaia.subsystem s where s.name = any (new.subsystems) and s.is_remote;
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
select w.id, w.epoch, w.name, w.subsystems, w.slots,
    case when w.state = 'draining' then 'draining'
        when p.question is not null and p.answer is null then 'waiting'
        when p.busy_until > now() then 'busy'
        else 'ready' end as status, p.types
from gaia.worker w
cross join lateral (select * from gaia.pull_worker where worker = w.id offset 0) p
where w.state <> 'gone';

-- The jobs that pull workers run. A statement names a worker, or reads the claims of all.
create or replace view gaia.pull_claim as
select b.subsystem, b.key, p.worker, b.epoch, j.token, b.request, b.taken_at, b.priority, b.turn, j.type, j.payload, j.attempt,
    j.attempts_max, j.subject, j.group_name, j.traceparent, j.progress, j.claimed_at, j.deadline_at, j.run, j.steps, j.steps_started,
    j.revisions, j.is_undoing
from gaia.pull_worker p
cross join lateral (select * from gaia.backlog where worker = p.worker offset 0) b
cross join lateral (select * from gaia.job where subsystem = b.subsystem and key = b.key offset 0) j
where j.state = 'running' and j.worker = b.worker and j.epoch = b.epoch;

-- The first of these subsystems that the scopes of a caller's grants `work:` do not cover for a worker's name.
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

-- The message of the error is the scope that is missing.
create or replace function gaia.check_work_grants(scopes text[], w gaia.worker) returns void
language plpgsql as $$
declare
    missing constant text := gaia.missing_work_grant(scopes, w.subsystems, w.name);
begin
    if missing is not null then
        raise exception '%@%', missing, w.name using errcode = 'GA004';
    end if;
end $$;

-- Checks that the principal owns the worker, still has its grants and, unless `the_epoch` is null, that this epoch has not ended.
create or replace function gaia.check_pull_worker(the_principal text, scopes text[], the_worker bigint, the_epoch integer)
returns gaia.worker
language plpgsql as $$
declare
    me gaia.worker;
begin
    select w.* into me
    from gaia.worker w, gaia.pull_worker p
    where w.id = the_worker and p.worker = the_worker and p.principal || '' = the_principal;
    if not found then
        raise exception 'no worker % is registered with this token; register with POST /v1/workers', the_worker
            using errcode = 'GA001';
    end if;
    perform gaia.check_work_grants(scopes, me);
    if the_epoch is not null and (me.epoch <> the_epoch or me.state = 'gone') then
        raise exception 'this worker has no lease in epoch %, and others may run its jobs; stop them and register again',
            the_epoch using errcode = 'GA002';
    end if;
    return me;
end $$;

-- Gives the jobs of a worker's ended epochs to others at once. Otherwise the leader's gaia.sweep_backlog does that.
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

-- The column `resent` after one more response has the jobs of a request, or all jobs if `the_request` is null.
create or replace function gaia.resent_again(p gaia.pull_worker, the_epoch integer, the_request text) returns jsonb
language plpgsql stable as $$
begin
    return (
        select coalesce(jsonb_object_agg(request, more) filter (where more > 0), '{}')
        from (
            select request, coalesce((p.resent ->> request)::integer, 0) + coalesce(request = the_request, true)::integer as more
            from gaia.pull_claim where worker = p.worker and epoch = the_epoch group by request
        ) r);
end $$;

-- Registers a pull worker. If a live worker has this name and host, the caller takes its place. The jobs of that worker count as crashed,
-- unless the caller continues them. `the_profile` is a `PullProfile` without its types; `the_types` has their schemas by name.
create or replace function gaia.register_pull_worker(
    the_principal text, scopes text[], the_profile jsonb, the_types jsonb, the_version text, lease_ms bigint, workers_max integer
) returns gaia.worker
language plpgsql as $$
declare
    wanted constant gaia.worker := jsonb_populate_record(null::gaia.worker, the_profile);
    lease constant interval := lease_ms * interval '1 millisecond';
    previous constant bigint := the_profile ->> 'previous';
    me gaia.worker;
    is_drained boolean;
    -- Whether the live worker with this name is this process. Null if either has not said who it is.
    is_same boolean;
    pushed text;
    -- The principals whose grants reserve the name, hashed like `the_principal`.
    owners constant text[] := array(
        select encode(sha256(convert_to(t.principal, 'utf8')), 'hex') from gaia.token t, unnest(t.grants) g
        where substring(g from '^work:[^@]*@(.*)') = wanted.name and (t.expires_at is null or t.expires_at > now()));
begin
    perform gaia.check_work_grants(scopes, wanted);
    select s into pushed from unnest(wanted.subsystems) s
    where not exists (select from gaia.subsystem where name = s and is_remote);
    if found and not exists (select from gaia.subsystem where name = pushed)
        and not exists (select from gaia.worker where pushed = any (subsystems)) then
        raise exception 'the subsystem % is not set up for pull workers; to add it: %', pushed,
            gaia.shell_command('gaia subsystem add %s --pull', pushed) using errcode = 'GA007';
    elsif found then
        raise exception 'Swift workers serve the subsystem %; to switch it: %', pushed,
            gaia.shell_command('gaia subsystem set %s --pull', pushed) using errcode = 'GA007';
    end if;
    if the_types <> '{}' and exists (select from gaia.subsystem where name = any (wanted.subsystems) and has_own_choice) then
        raise exception 'the fleet itself defines the types of one of these subsystems; register without ''types''' using errcode = 'GA006';
    end if;
    if owners <> '{}' and not exists (select from unnest(scopes) s where substring(s from '@(.*)') = wanted.name) then
        raise exception 'the name ''%'' is reserved by the grant of another token; choose another name', wanted.name
            using errcode = 'GA003';
    end if;
    -- One registration of a principal, and of a name, at a time.
    perform pg_advisory_xact_lock(x'47414952'::integer, hashtext(the_principal));
    perform pg_advisory_xact_lock(x'47414950'::integer, hashtext(wanted.name));
    if the_principal = any (owners) then
        -- A worker that took the name before it was reserved goes on under another one.
        update gaia.worker w set name = left(w.name, 40) || '-' || left(gen_random_uuid()::text, 8)
        from gaia.pull_worker p
        where w.name = wanted.name and w.mode = 'remote' and w.state <> 'gone' and p.worker = w.id and p.principal <> all (owners);
    end if;
    select * into me from gaia.worker where name = wanted.name and mode = 'remote' and state <> 'gone' for no key update;
    if found and (me.host <> wanted.host
        or not exists (select from gaia.pull_worker where worker = me.id and principal = the_principal)) then
        raise exception 'the name ''%'' is in use %; choose another name, or wait until its lease has ended', me.name,
            case when me.host = wanted.host then 'with another token' else format('on the host ''%s''', me.host) end
            using errcode = 'GA003';
    end if;
    -- This also waits for a claim that is in progress.
    select drained, profile ->> 'instance' = the_profile ->> 'instance' into is_drained, is_same
    from gaia.pull_worker where worker = me.id for no key update;
    if coalesce(not is_same, me.id <> previous) and exists (
        select from gaia.pull_worker p join gaia.worker w on w.id = p.worker
        where p.worker = previous and p.principal = the_principal and w.name = wanted.name and w.host = wanted.host) then
        -- Otherwise two processes would end each other's epochs forever.
        raise exception 'another process has registered as ''%'' since; give each process its own name', me.name using errcode = 'GA003';
    end if;
    if me.id is not null then
        -- The caller gets or ends the jobs of that worker, and another JWT of the same user can have fewer grants.
        me.subsystems := array(select distinct subsystem from gaia.pull_claim where worker = me.id and epoch = me.epoch);
        perform gaia.check_work_grants(scopes, me);
        if is_same or me.id = previous or the_profile -> 'continues' = 'true' then
            null;
        elsif me.subsystems <> '{}' then
            -- As if its lease had expired. It needs a new id, because a worker that begins another epoch has not crashed.
            update gaia.worker set epoch = epoch + 1, state = 'gone', gone_at = now(), lease_until = now() - interval '1 millisecond'
            where id = me.id;
            perform gaia.rescue_pulled(me.id);
            me := null;
        elsif not is_same then
            -- So that a late request of the other process, such as its 'leave', changes nothing.
            update gaia.worker set epoch = epoch + 1 where id = me.id;
        end if;
    end if;
    if me.id is null then
        if (select count(*) from gaia.worker w join gaia.pull_worker p on p.worker = w.id
            where w.mode = 'remote' and w.state <> 'gone' and p.principal = the_principal) >= workers_max then
            raise exception 'this token has % live workers; let some leave, or raise pull.workers', workers_max
                using errcode = 'GA008';
        end if;
        -- Retention keeps workers for days. That is too long for those of a client that registers and leaves in a loop.
        delete from gaia.worker
        where id = any (array(
            select w.id from gaia.worker w
            where w.state = 'gone' and not exists (select from gaia.backlog b where b.worker = w.id) and w.id = any (array(
                select worker from gaia.pull_worker where principal = the_principal order by worker desc offset 10 * workers_max))
            for update skip locked));
        -- A process that was only cut off begins a new epoch in its old row. Then gaia.has_survived does not blame its jobs.
        update gaia.worker w
        set epoch = w.epoch + 1, state = case when p.drained then 'draining' else 'live' end, gone_at = null
        from gaia.pull_worker p
        where w.id = previous and w.name = wanted.name and w.host = wanted.host
          and p.worker = w.id and p.principal = the_principal
        returning w.* into me;
    end if;
    if me.id is null then
        insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until, mode, state)
        values (
            wanted.name, wanted.host, 0, the_version, wanted.subsystems, wanted.slots, now() + lease, 'remote',
            case when is_drained then 'draining' else 'live' end)
        returning * into me;
    end if;
    update gaia.worker
    set subsystems = wanted.subsystems, slots = wanted.slots, lease_until = now() + lease, renewed_at = now(), types = the_types,
        types_hash = sha256(convert_to(the_types::text, 'UTF8')), release = the_profile ->> 'release'
    where id = me.id
    returning * into me;

    insert into gaia.pull_worker as p (worker, principal, profile, types, drained)
    values (me.id, the_principal, the_profile, (select array_agg(t order by t) from jsonb_object_keys(the_types) t), is_drained is true)
    on conflict (worker) do update
    -- The response has all its jobs again.
    set profile = excluded.profile, types = excluded.types, poll = p.poll + 1, resent = gaia.resent_again(p, me.epoch, null);
    if the_types <> '{}' then
        -- `SQL.pullTypes` follows, and must see the other workers that have these types.
        perform pg_advisory_xact_lock(x'47414959'::integer, 0);
    end if;
    return me;
end $$;

-- Refuses more types than a subsystem can have, and a type that asks to be `repeatable` against the rule of its subsystem. It runs after
-- the types of a registration were stored.
create or replace function gaia.check_pull_types(subsystems text[], types_max integer, repeatable text[]) returns void
language plpgsql as $$
declare
    crowded text;
    refused text;
begin
    select t into refused from unnest(check_pull_types.repeatable) t
    where exists (select from gaia.pull_subsystem p where p.name = split_part(t, '.', 1) and not p.repeatable);
    if found then
        raise exception '% cannot be repeatable, because its subsystem is not; to change that: %', refused,
            gaia.shell_command('gaia subsystem set %s --repeatable', split_part(refused, '.', 1)) using errcode = 'GA006';
    end if;
    select s into crowded from unnest(subsystems) s
    where (select count(*) from gaia.job_type where starts_with(name, s || '.')) > types_max;
    if found then
        raise exception 'the subsystem % can have at most % types; remove old ones with: gaia types remove TYPE', crowded, types_max
            using errcode = 'GA006';
    end if;
end $$;

revoke execute on function gaia.check_worker_mode, gaia.check_pull_worker, gaia.rescue_pulled, gaia.register_pull_worker from public;
