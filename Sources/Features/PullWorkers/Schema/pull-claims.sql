-- How pull workers get jobs from gaia.backlog, and give them back. One call serves the requests of many workers.

-- A feature that makes its own choice among the jobs of its subsystem defines gaia.own_details, gaia.own_briefing and gaia.own_note.
create or replace function gaia.pull_details(the_subsystem text, the_key text) returns jsonb
language plpgsql stable as $$
begin
    if exists (select from gaia.subsystem where name = the_subsystem and has_own_choice) then
        return gaia.own_details(the_key);
    end if;
    return null;
end $$;

-- A statement cannot name gaia.own_briefing, which does not exist without such a feature.
create or replace function gaia.pull_briefing(the_key text, readable text[]) returns json
language plpgsql stable as $$
begin
    return gaia.own_briefing(the_key, readable);
end $$;

-- Whether the claim limit of a job is suspended, because its worker waits for a person. A cancelled job needs no answer.
create or replace function gaia.waits_for_person(p gaia.pull_worker, the_subsystem text, the_key text) returns boolean
language sql stable as $$
    select p.question is not null and p.answer is null
        and not exists (
            select from gaia.cancellation join gaia.job j using (subsystem, key)
            where subsystem = the_subsystem and key = the_key and not j.is_undoing)
$$;

create or replace function gaia.pull_note(the_subsystem text, the_key text, the_worker bigint, note text) returns void
language plpgsql as $$
begin
    if note <> '' and exists (select from gaia.subsystem where name = the_subsystem and has_own_choice) then
        perform gaia.own_note(the_key, the_worker, note);
    end if;
end $$;

-- Raises the reason for which gaia.claim_pulled leaves out a request. Otherwise it takes the locks that a claim needs, in their order.
create or replace function gaia.check_pull_claim(
    the_principal text, scopes text[], the_worker bigint, the_epoch integer, the_poll bigint, wanted integer) returns void
language plpgsql as $$
declare
    me constant gaia.worker := gaia.check_pull_worker(the_principal, scopes, the_worker, the_epoch);
begin
    if wanted > me.slots then
        raise exception '''max'' is %, but the worker has % slots; claim fewer jobs, or register with more ''slots''',
            wanted, me.slots using errcode = 'GA006';
    end if;
    perform from gaia.pull_worker where worker = the_worker and poll = coalesce(the_poll, poll) for no key update;
    if not found then
        raise exception 'this worker has claimed or registered again since; send one claim at a time' using errcode = 'GA005';
    end if;
    if cardinality(me.subsystems) > 1 then
        perform gaia.lock_backlog(s) from unnest(me.subsystems) s order by s;
    end if;
end $$;

-- For each type with a job that must run alone: the worker of that type with the fewest jobs. It gets no more until it has none.
-- Otherwise the job would never start while all workers are busy.
create or replace function gaia.reserved_workers(subsystems text[]) returns bigint[]
language plpgsql stable as $$
begin
    return array(
        select reserved.id
        from (
            select s.name, t.type
            from unnest(subsystems) as s (name), gaia.open_types(s.name) as t (type)
            cross join lateral (
                select from gaia.lane
                where subsystem = s.name and type = t.type and priority = 2000 and head is not null and opens_at is null limit 1
            ) l
            offset 0
        ) alone
        cross join lateral (
            select w.id from gaia.live_pull_worker w
            where w.status = 'ready' and alone.name = any (w.subsystems) and coalesce(alone.type = any (w.types), true)
              and not exists (select from gaia.pause p where p.scope in ('*', alone.name, alone.type))
              and (select closed_until from gaia.limit_of('type.' || alone.type)) is null
            order by (select count(*) from gaia.backlog where worker = w.id and epoch = w.epoch), w.id
            limit 1
        ) reserved);
end $$;

-- Picks the jobs of one subsystem for the requests that still have room. A job that must run alone goes to a worker without jobs, which
-- then gets no others.
create or replace function gaia.pick_pulled(
    the_subsystem text, is_alone boolean, workers bigint[], epochs integer[], requests text[], wanted integer[], reserved bigint[])
    returns void
language plpgsql as $$
begin
    perform gaia.pick(
        the_subsystem, types, array_agg(worker), array_agg(epoch), array_agg(request), array_agg(room),
        case when is_alone then 2000 else -100 end, case when is_alone then 2000 else 1999 end)
    from (
        select r.*, w.types,
            case when is_alone then (held.jobs = 0)::integer else least(r.wanted - held.got, w.slots - held.jobs)::integer end as room
        from unnest(workers, epochs, requests, wanted) as r (worker, epoch, request, wanted)
        cross join lateral (select * from gaia.live_pull_worker where id = r.worker offset 0) w
        cross join lateral (
            select count(*) as jobs, count(*) filter (where request = r.request) as got, max(priority) as top
            from gaia.backlog where worker = r.worker and epoch = r.epoch
        ) held
        where the_subsystem = any (w.subsystems) and held.top is distinct from 2000
          -- The jobs of this request do not count, because a worker without others can fill its slots.
          and (held.jobs = held.got or r.worker <> all (reserved))
    ) r
    where room > 0
    group by types;
end $$;

-- Claims the jobs that these requests have picked in this transaction, and settles the others. No further job is added to a response
-- of 4 MB. Returns whether a job could not be claimed.
create or replace function gaia.claim_picked(workers bigint[], requests text[]) returns boolean
language plpgsql as $$
declare
    picked record;
    claimed text[];
    has_dropped boolean := false;
begin
    for picked in
        select b.*, p.attempts_max, p.repeatable
        from (
            select subsystem, array_agg(key) filter (where fits) as keys, array_agg(key) as all_keys, array_agg(taken_at) as taken_ats
            from (
                select b.*, sum(j.bytes) over (partition by r.worker order by b.taken_at, b.turn) - j.bytes < 4 << 20 as fits
                from unnest(workers, requests) as r (worker, request)
                cross join lateral (
                    select subsystem, key, taken_at, turn from gaia.backlog
                    where worker = r.worker and request = r.request and coalesce(taken_at >= now(), false) offset 0
                ) b
                cross join lateral (
                    -- A step also has its name, kind and state.
                    select coalesce((
                        select octet_length(payload) + step_bytes + 100 * steps from gaia.job where subsystem = b.subsystem and key = b.key),
                        0) as bytes
                    offset 0
                ) j
            ) b
            group by subsystem
        ) b
        left join gaia.pull_subsystem p on p.name = b.subsystem
        order by b.subsystem
    loop
        claimed := gaia.claim_taken(picked.subsystem, picked.keys, picked.attempts_max, picked.repeatable);
        continue when cardinality(claimed) = cardinality(picked.all_keys);
        has_dropped := has_dropped or cardinality(claimed) < cardinality(picked.keys);
        -- A job that fitted and has not ended is locked by another transaction.
        perform gaia.settle(
            picked.subsystem, array_agg(key), array_agg(taken_at), not has_ended,
            case when fits and not has_ended then interval '1 second' end)
        from (
            select n.*, coalesce(n.key = any (picked.keys), false) as fits, not exists (
                select from gaia.job where subsystem = picked.subsystem and key = n.key and finished_at is null offset 0) as has_ended
            from unnest(picked.all_keys, picked.taken_ats) as n (key, taken_at)
            where n.key <> all (claimed)
        ) n
        group by fits, has_ended;
    end loop;
    return has_dropped;
end $$;

-- Claims jobs for requests of different workers. The arrays have one element for each request; `scopes` has one scope per line. The first
-- try of a request passes null as its poll. While it waits, its further tries pass the number that the first one returned. A repeat
-- of a request that has jobs gets no more. A request that is refused has no row. Nor has one of a worker that serves a
-- subsystem with its own choice, unless the caller has picked those jobs: `has_chosen`.
create or replace function gaia.claim_pulled(
    principals text[], scopes text[], workers bigint[], epochs integer[], requests text[], polls bigint[], wanted integer[],
    has_chosen boolean) returns table (the_worker bigint, the_poll bigint, the_status text, has_jobs boolean)
language plpgsql as $$
declare
    begun record;
    subsystems text[] := '{}';
    turns text[];
    reserved bigint[];
begin
    -- The lock on its row allows one claim of a worker at a time.
    perform from (select unnest(workers) as id order by 1) r,
        lateral (select from gaia.pull_worker where worker = r.id for no key update) p;
    with allowed as materialized (
        select r.*, served.names, case when served.names is null then 'draining' else w.status end as status, exists (
            select from gaia.pull_claim c where c.worker = r.worker and c.epoch = r.epoch and c.request = r.request offset 0) as is_repeat
        from unnest(principals, scopes, workers, epochs, requests, polls, wanted)
            as r (principal, scopes, worker, epoch, request, poll, wanted)
        cross join lateral (select * from gaia.live_pull_worker where id = r.worker and epoch = r.epoch and slots >= r.wanted offset 0) w
        -- A worker whose subsystems were all switched to Swift workers has nothing left to wait for.
        cross join lateral (
            select array_agg(name) as names, bool_or(has_own_choice) as chooses from gaia.subsystem
            where name = any (w.subsystems) and is_remote
        ) served
        where gaia.missing_work_grant(string_to_array(r.scopes, chr(10)), w.subsystems, w.name) is null
          and (has_chosen or served.chooses is not true)
    ), counted as (
        update gaia.pull_worker p
        set poll = coalesce(a.poll, p.poll + 1),
            resent = case when a.is_repeat then gaia.resent_again(p, a.epoch, a.request) else p.resent - a.request end
        from allowed a
        where p.worker = a.worker and p.principal || '' = a.principal and p.poll = coalesce(a.poll, p.poll)
        returning a.worker, a.epoch, a.request, a.wanted, a.names, a.status, p.poll, a.is_repeat,
            a.status = 'ready' and not a.is_repeat as picks
    )
    select array_agg(c.worker) as all_workers, array_agg(c.request) as all_requests, array_agg(c.poll) as polls,
        array_agg(c.status) as statuses,
        max(c.poll) as poll, array_agg(c.worker) filter (where picks) as workers, array_agg(c.epoch) filter (where picks) as epochs,
        array_agg(c.request) filter (where picks) as requests, array_agg(c.wanted) filter (where picks) as wanted,
        array(
            select s.name from gaia.subsystem s
            where s.name = any (array(select unnest(names) from counted where picks)) and not s.has_own_choice
            order by s.name) as subsystems
    into begun
    from counted c;

    if begun.subsystems <> '{}' then
        subsystems := array(select s from unnest(begun.subsystems) s where gaia.backlog_wait_ms(s) = 0);
        perform gaia.wake_backlog(s) from unnest(subsystems) s;
        -- The subsystems of a worker take turns at being asked first.
        turns := array(
            select s from unnest(subsystems) with ordinality as u (s, number) order by (number + begun.poll) % cardinality(subsystems));
    end if;
    -- A round can find only jobs that have ended. The bound keeps the transaction short if thousands have.
    for round in 1..20 loop
        exit when subsystems = '{}' and not has_chosen;
        if subsystems <> '{}' then
            reserved := gaia.reserved_workers(subsystems);
            if reserved <> '{}' then
                perform gaia.pick_pulled(s, true, begun.workers, begun.epochs, begun.requests, begun.wanted, reserved) from unnest(turns) s;
            end if;
            perform gaia.pick_pulled(s, false, begun.workers, begun.epochs, begun.requests, begun.wanted, reserved) from unnest(turns) s;
        end if;
        exit when not gaia.claim_picked(begun.all_workers, begun.all_requests);
    end loop;
    return query
    select r.worker, r.poll, r.status, exists (select from gaia.backlog b where b.worker = r.worker and b.request = r.request offset 0)
    from unnest(begun.all_workers, begun.all_requests, begun.polls, begun.statuses) as r (worker, request, poll, status);
end $$;

-- The client disconnected before the response to a claim was sent. Frees the jobs, unless another response has them too.
create or replace function gaia.withdraw_pulled(
    the_worker bigint, the_epoch integer, the_request text, subsystems text[], keys text[], tokens bigint[]) returns void
language plpgsql as $$
declare
    freed record;
    more integer;
begin
    select resent ->> the_request into more from gaia.pull_worker where worker = the_worker for no key update;
    if not exists (
        select from gaia.pull_claim
        where worker = the_worker and epoch = the_epoch and request = the_request
          and (subsystem, key, token) in (select * from unnest(subsystems, keys, tokens))) then
        -- These claims have ended, and a repeat of the request may have got other jobs since.
        return;
    elsif more > 0 then
        update gaia.pull_worker set resent = resent || jsonb_build_object(the_request, more - 1) where worker = the_worker;
        return;
    end if;
    with claimed as materialized (
        select subsystem, key, token, taken_at from gaia.pull_claim where worker = the_worker and epoch = the_epoch and request = the_request
    ), unclaimed as materialized (
        select job.* from (select array_agg(subsystem), array_agg(key), array_agg(token) from claimed) given (subsystems, keys, tokens),
            gaia.unclaim_jobs(given.subsystems, given.keys, given.tokens) job
    )
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(taken_at) as taken_ats into freed
    from unclaimed join claimed using (subsystem, key);
    -- The worker has never seen these jobs.
    update gaia.job set worker = null, epoch = null, alone = false
    from unnest(freed.subsystems, freed.keys) as unseen (subsystem, key)
    where job.subsystem = unseen.subsystem and job.key = unseen.key;
    perform gaia.settle_pulled(freed.subsystems, freed.keys, freed.taken_ats, null, null);
end $$;

-- Ends the deliveries of completed attempts. A job that is released again and again, such as one of a type that a worker does not know,
-- must not keep others from that worker. So from its second release on it goes to the end of its lane, after a pause that grows.
create or replace function gaia.settle_pulled(
    subsystems text[], keys text[], taken_ats timestamptz[], are_published boolean[], are_released boolean[]) returns void
language plpgsql as $$
declare
    part record;
begin
    for part in
        select subsystem, coalesce(is_published, true) as is_published, pause, array_agg(key) as keys, array_agg(taken_at) as taken_ats
        from (
            select n.*, case when n.is_released then (
                select case when count(*) > 1 then interval '250 milliseconds' * 2 ^ (count(*) - 2) end
                from (
                    select from gaia.pull_receipt r where r.key = n.key and r.subsystem = n.subsystem and r.verb = 'release' limit 9
                ) r
                where not exists (select from gaia.subsystem where name = n.subsystem and has_own_choice)) end as pause
            from unnest(subsystems, keys, taken_ats, are_published, are_released) as n (subsystem, key, taken_at, is_published, is_released)
        ) n
        group by 1, 2, 3 order by 1
    loop
        if part.pause is not null then
            perform gaia.lock_backlog(part.subsystem);
            -- A debounced job keeps its turn, because the jobs that it has replaced are found by it.
            update gaia.backlog b set position = n.place, turn = n.place
            from (select *, nextval('gaia.backlog_position') as place from unnest(part.keys, part.taken_ats) as u (key, taken_at)) n
            where b.key = n.key and b.subsystem = part.subsystem and coalesce(b.taken_at = n.taken_at, false) and b.turn = b.position;
        end if;
        perform gaia.settle(part.subsystem, part.keys, part.taken_ats, part.is_published, part.pause);
    end loop;
end $$;

revoke execute on function
    gaia.pull_note, gaia.check_pull_claim, gaia.pick_pulled, gaia.claim_picked, gaia.claim_pulled, gaia.withdraw_pulled, gaia.settle_pulled
from public;
