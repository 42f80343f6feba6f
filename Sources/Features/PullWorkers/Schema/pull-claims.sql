-- How pull workers get jobs from gaia.backlog, and give them back. One call serves the requests of many workers.

-- The rows of the backlog that a claim request has picked. This is a lookup like those in lookups.functions.sql.
create or replace function gaia.picked_for(the_worker bigint, the_request text)
returns table (subsystem text, key text, taken_at timestamptz, turn bigint)
language sql stable as $$
    select subsystem, key, taken_at, turn from gaia.backlog where worker = the_worker and request = the_request offset 0
$$;

-- Whether a claim request has got jobs that still run. Most requests are new, so we first make a lookup that is cheaper to start.
create or replace function gaia.has_claims(the_worker bigint, the_epoch integer, the_request text) returns boolean
language plpgsql stable as $$
begin
    perform from gaia.picked_for(the_worker, the_request) limit 1;
    if not found then
        return false;
    end if;
    return exists (select from gaia.pull_claims_of(the_worker, the_epoch) where request = the_request);
end $$;

-- A job that must run alone would never start while all workers are busy. So for each type with such a job, this reserves the worker of
-- that type with the fewest jobs. A reserved worker gets no more jobs until it has none.
create or replace function gaia.reserved_workers(names text[]) returns bigint[]
language plpgsql stable as $$
begin
    return array(
        select reserved.id
        from (
            select subsystem, type
            from unnest(names) as given (subsystem), gaia.open_types(subsystem) as open (type)
            where gaia.is_next_alone(subsystem, type)
            offset 0
        ) alone, lateral (
            select id from gaia.live_pull_worker live
            where status = 'ready' and alone.subsystem = any (subsystems) and coalesce(alone.type = any (types), true)
              and not exists (select from gaia.pause where scope in ('*', alone.subsystem, alone.type))
              and (select closed_until from gaia.limit_of('type.' || alone.type)) is null
            order by (select count(*) from gaia.backlog where worker = live.id and epoch = live.epoch), id
            limit 1
        ) reserved);
end $$;

-- Picks the jobs of one subsystem for the requests that still have room. With `is_alone`, it picks the jobs that must run alone. Each of
-- those goes to a worker without jobs, which then gets no others. The caller has called gaia.wake_backlog.
-- - chooser_settings: null unless the subsystem has a chooser, which chooses for one worker at a time.
create or replace function gaia.pick_pulled(
    the_subsystem text, chooser_settings jsonb, is_alone boolean, workers bigint[], epochs integer[], requests text[], wanted integer[],
    reserved bigint[]) returns void
language plpgsql as $$
begin
    perform gaia.pick_ready(
        gaia.lock_backlog(the_subsystem), types, array_agg(worker), array_agg(epoch), array_agg(request), array_agg(room),
        lacks => '{}', alone => is_alone, chooser_settings => chooser_settings)
    from (
        select given.*, live.types,
            case when is_alone then (jobs = 0)::integer else least(jobs_max - picked, live.slots - jobs)::integer end as room
        from unnest(workers, epochs, requests, wanted) as given (worker, epoch, request, jobs_max),
            gaia.live_pull_worker_by_id(given.worker) live, lateral (
                select count(*) as jobs, count(*) filter (where request = given.request) as picked, bool_or(must_run_alone) as has_alone
                from gaia.backlog where worker = given.worker and epoch = given.epoch
            ) held
        where the_subsystem = any (live.subsystems) and held.has_alone is not true
          -- A reserved worker that had no jobs before this request can fill its slots.
          and (jobs = picked or given.worker <> all (reserved))
    ) asking
    where room > 0
    group by types, case when chooser_settings is not null then worker end;
end $$;

-- Like gaia.claim_taken, but leaves out the jobs for which a trigger raises an error. A subtransaction for each job is slow, so we use this
-- only after a claim has failed. `refused_key` is one such job, and `refusal` is its error.
create or replace function gaia.claim_singly(
    the_subsystem text, keys text[], attempts_max integer, repeatable boolean, out claimed text[], out refused_key text, out refusal text)
language plpgsql as $$
declare
    the_key text;
begin
    claimed := '{}';
    foreach the_key in array coalesce(keys, '{}') loop
        begin
            claimed := claimed || gaia.claim_taken(the_subsystem, array[the_key], attempts_max, repeatable);
        exception when others then
            -- These faults are not the job's own: a lock timeout, and the classes for a lost connection (08), a rollback (40), a lack of
            -- resources (53), an operator's intervention (57), a system error (58) and an internal error (XX).
            if sqlstate = '55P03' or left(sqlstate, 2) in ('08', '40', '53', '57', '58', 'XX') then
                raise;
            end if;
            refused_key := the_key;
            refusal := sqlerrm;
        end;
    end loop;
end $$;

-- The jobs that these requests have picked in this transaction, and that must wait for another response. A response that has reached 4 MB
-- gets no further job, and none gets one when all together have reached 32 MB. So the first job always fits, however large it is.
create or replace function gaia.picks_left_out(workers bigint[], requests text[]) returns text[]
language plpgsql stable as $$
begin
    return array(
        select subsystem || '/' || key
        from (
            select *, fits_response and 32 << 20 > coalesce(sum(bytes) filter (where fits_response) over all_earlier, 0) as fits
            from (
                select subsystem, key, taken_at, turn, bytes, 4 << 20 > coalesce(sum(bytes) over earlier, 0) as fits_response
                from unnest(workers, requests) as given (worker, request), gaia.picked_for(given.worker, given.request) entry
                left join lateral (
                    select bytes from gaia.job, gaia.claim_bytes(job.subsystem, job.key, job.payload)
                    where subsystem = entry.subsystem and key = entry.key offset 0
                ) job on true
                where taken_at >= now()
                window earlier as (partition by given.worker order by taken_at, turn rows between unbounded preceding and 1 preceding)
            ) sized
            window all_earlier as (order by taken_at, turn rows between unbounded preceding and 1 preceding)
        ) judged
        where not fits);
end $$;

-- Claims the jobs that these requests have picked in this transaction, and settles those that it cannot claim or that do not fit.
-- - is_singly: use gaia.claim_singly. The last three results then name a job that it has left out, if there is one.
-- - has_dropped: a job that fitted could not be claimed, so another pick is worth a try.
create or replace function gaia.claim_picked(
    workers bigint[], requests text[], is_singly boolean,
    out has_dropped boolean, out refused_subsystem text, out refused_key text, out refusal text)
language plpgsql as $$
declare
    picked record;
    left_out text[];
    fitting text[];
    claimed text[];
    singly record;
begin
    has_dropped := false;
    for picked in
        select batch.*, attempts_max, repeatable, on_claim
        from (
            select subsystem, array_agg(key) as keys, array_agg(taken_at) as taken_ats, count(*) over () as subsystems
            from unnest(workers, requests) as given (worker, request), gaia.picked_for(given.worker, given.request)
            where taken_at >= now()
            group by subsystem
        ) batch
        left join gaia.pull_subsystem on pull_subsystem.name = batch.subsystem
        order by batch.subsystem
    loop
        -- Usually all jobs fit. The claim can check that in passing, unless the responses also have jobs of another subsystem.
        fitting := picked.keys;
        claimed := case when picked.subsystems = 1 and not is_singly
            then gaia.claim_taken(picked.subsystem, fitting, picked.attempts_max, picked.repeatable, bytes_max => 4 << 20) end;
        if claimed is null then
            left_out := coalesce(left_out, gaia.picks_left_out(workers, requests));
            fitting := array(select key from unnest(picked.keys) key where picked.subsystem || '/' || key <> all (left_out));
            if is_singly then
                singly := gaia.claim_singly(picked.subsystem, fitting, picked.attempts_max, picked.repeatable);
                claimed := singly.claimed;
                if singly.refused_key is not null then
                    select picked.subsystem, singly.refused_key, singly.refusal into refused_subsystem, refused_key, refusal;
                end if;
            else
                claimed := gaia.claim_taken(picked.subsystem, fitting, picked.attempts_max, picked.repeatable);
            end if;
        end if;
        if picked.on_claim is not null then
            execute format('select gaia.%I($1)', picked.on_claim) using claimed;
        end if;
        continue when cardinality(claimed) = cardinality(picked.keys);
        has_dropped := has_dropped or cardinality(claimed) < cardinality(fitting);
        -- If a job fitted and has not ended, it is locked or refused. Nobody tries it again for a second.
        perform gaia.settle(
            picked.subsystem, array_agg(key), array_agg(taken_at), not has_ended,
            case when fits and not has_ended then interval '1 second' end)
        from (
            select given.*, key = any (fitting) as fits,
                not exists (select from gaia.job_by_key(picked.subsystem, given.key) where finished_at is null) as has_ended
            from unnest(picked.keys, picked.taken_ats) as given (key, taken_at)
            where key <> all (claimed)
        ) unclaimed
        group by fits, has_ended;
    end loop;
end $$;

-- Claims jobs for requests of different workers. The arrays have one element for each request, and a refused request gets no row. A repeat
-- of a request that has jobs gets no more.
-- - scopes: one scope per line.
-- - polls: null for the first try of a request. While the request waits, further tries pass the number that the first try returned.
-- - choosers: the settings of their choosers, by built-in subsystem. If a plugin is off, its subsystem is missing and hands out no jobs.
-- - is_singly, and the last three columns: see gaia.claim_picked.
create or replace function gaia.claim_pulled(
    principals text[], scopes text[], workers bigint[], epochs integer[], requests text[], polls bigint[], wanted integer[],
    choosers jsonb, is_singly boolean)
returns table (the_worker bigint, the_poll bigint, the_status text, the_kind bigint, refused_subsystem text, refused_key text, refusal text)
language plpgsql as $$
declare
    begun record;
    -- The subsystems that may have a ready job. We lock them in the order of `offering` (by name), and pick in the order of `turns`.
    offering text[];
    turns text[];
    first integer;
    built_in text[];
    reserved bigint[];
    claim record;
begin
    -- The lock on its row allows one claim of a worker at a time.
    perform from gaia.pull_worker where worker = any (workers) order by worker for no key update;
    with allowed as materialized (
        -- If all subsystems of a worker were switched to Swift workers, it has nothing left to wait for.
        select given.*, served.names, case when served.names is null then 'draining' else live.status end as status,
            gaia.worker_kind(live.subsystems, live.types) as kind,
            gaia.has_claims(given.worker, given.epoch, given.request) as is_repeat
        from unnest(principals, scopes, workers, epochs, requests, polls, wanted)
                as given (principal, scope_lines, worker, epoch, request, poll, jobs_max),
            gaia.live_pull_worker_by_id(given.worker) live, lateral (
                select array_agg(name) as names from gaia.subsystem where name = any (live.subsystems) and is_remote
            ) served
        where live.principal = given.principal and live.epoch = given.epoch and live.slots >= jobs_max
          and gaia.missing_work_grant(string_to_array(scope_lines, chr(10)), live.subsystems, live.name) is null
    ), counted as (
        update gaia.pull_worker pull
        set poll = coalesce(allowed.poll, pull.poll + 1),
            resent = case when is_repeat then gaia.resent_again(pull, epoch, request) else resent - request end
        from allowed
        where pull.worker = allowed.worker and pull.poll = coalesce(allowed.poll, pull.poll)
        returning pull.worker, pull.poll, epoch, request, jobs_max, names, status, kind, status = 'ready' and not is_repeat as picks
    )
    select array_agg(worker) as all_workers, array_agg(request) as all_requests, array_agg(poll) as polls, array_agg(status) as statuses,
        array_agg(kind) as kinds, max(poll) as poll,
        array_agg(worker) filter (where picks) as workers, array_agg(epoch) filter (where picks) as epochs,
        array_agg(request) filter (where picks) as requests, array_agg(jobs_max) filter (where picks) as wanted,
        array(select distinct unnest(names) from counted where picks) as subsystems
    into begun
    from counted;

    select array_agg(name order by name), coalesce(array_agg(name) filter (where is_built_in), '{}') into offering, built_in
    from gaia.pull_subsystem
    where name = any (begun.subsystems) and (not is_built_in or choosers ? name) and gaia.backlog_wait_ms(name) = 0;
    if offering is not null then
        perform gaia.wake_backlog(name) from unnest(offering) name;
        -- The subsystems of a worker take turns at being asked first.
        first := begun.poll % cardinality(offering) + 1;
        turns := offering[first:] || offering[:first - 1];
        -- All jobs that a round picks can have ended. The bound keeps the transaction short if thousands have.
        for round in 1..20 loop
            -- A chooser finds a worker for a job that must run alone by itself.
            reserved := (
                select case when count(*) > 0 then gaia.reserved_workers(array_agg(name)) else '{}' end from unnest(offering) name
                where name <> all (built_in)
                  and exists (select from gaia.lane where subsystem = name and must_run_alone and head is not null offset 0));
            if reserved <> '{}' then
                perform gaia.pick_pulled(name, null, true, begun.workers, begun.epochs, begun.requests, begun.wanted, reserved)
                from unnest(turns) name where name <> all (built_in);
            end if;
            perform gaia.pick_pulled(
                name, choosers -> name, false, begun.workers, begun.epochs, begun.requests, begun.wanted, reserved)
            from unnest(turns) name;
            claim := gaia.claim_picked(begun.all_workers, begun.all_requests, is_singly);
            if claim.refused_key is not null then
                select claim.refused_subsystem, claim.refused_key, claim.refusal into refused_subsystem, refused_key, refusal;
            end if;
            exit when not claim.has_dropped;
        end loop;
    end if;
    return query
    select *, refused_subsystem, refused_key, refusal from unnest(begun.all_workers, begun.polls, begun.statuses, begun.kinds);
end $$;

-- Takes back claims of a worker that no handler has seen, so that they use no attempt and no units of a rate limit. Returns their
-- deliveries, which the caller must settle. It has locked the worker's row.
create or replace function gaia.take_back_claims(the_worker bigint, the_epoch integer, subsystems text[], keys text[], tokens bigint[])
returns table (subsystem text, key text, taken_at timestamptz)
language plpgsql as $$
#variable_conflict use_column
declare
    freed record;
    part record;
begin
    with claimed as materialized (
        select subsystem, key, token, taken_at from gaia.pull_claims_of(the_worker, the_epoch)
        where (subsystem, key, token) in (select * from unnest(subsystems, keys, tokens))
    ), unclaimed as materialized (
        select job.* from (select array_agg(subsystem), array_agg(key), array_agg(token) from claimed) given (subsystems, keys, tokens),
            gaia.unclaim_jobs(given.subsystems, given.keys, given.tokens) job
    )
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(taken_at) as taken_ats into freed
    from unclaimed join claimed using (subsystem, key);
    -- The worker has never run these jobs, so they must not name it as their last worker.
    update gaia.job set worker = null, epoch = null, alone = false
    from unnest(freed.subsystems, freed.keys) as unseen (subsystem, key)
    where job.subsystem = unseen.subsystem and job.key = unseen.key;
    for part in
        select subsystem, array_agg(key) as keys from unnest(freed.subsystems, freed.keys) as unseen (subsystem, key)
        group by subsystem order by subsystem
    loop
        perform gaia.lock_backlog(part.subsystem);
        if gaia.has_limits(part.subsystem) then
            perform gaia.spend_limits(part.subsystem, part.keys, is_refund => true);
        end if;
    end loop;
    return query select * from unnest(freed.subsystems, freed.keys, freed.taken_ats);
end $$;

-- Takes back claims, and returns their jobs. They keep their places in the backlog. The caller has locked the worker's row.
create or replace function gaia.unclaim_pulled(the_worker bigint, the_epoch integer, subsystems text[], keys text[], tokens bigint[])
returns table (subsystem text, key text)
language plpgsql as $$
declare
    freed record;
begin
    select array_agg(taken.subsystem) as subsystems, array_agg(taken.key) as keys, array_agg(taken.taken_at) as taken_ats into freed
    from gaia.take_back_claims(the_worker, the_epoch, subsystems, keys, tokens) taken;
    perform gaia.settle_pulled(freed.subsystems, freed.keys, freed.taken_ats, null, null);
    return query select * from unnest(freed.subsystems, freed.keys);
end $$;

-- Moves picked jobs to the end of their lanes, so that they do not keep a worker from other jobs.
create or replace function gaia.move_to_end(the_subsystem text, keys text[], taken_ats timestamptz[]) returns void
language plpgsql as $$
begin
    perform gaia.lock_backlog(the_subsystem);
    -- A debounced job keeps its turn, because the jobs that it has replaced are found by that turn.
    update gaia.backlog set position = place, turn = place
    from (select *, gaia.next_number('gaia.backlog_position') as place from unnest(keys, taken_ats) as given (key, taken_at)) moved
    where backlog.key = moved.key and subsystem = the_subsystem and coalesce(backlog.taken_at = moved.taken_at, false) and turn = position;
end $$;

-- Takes back the claims of jobs that need a worker of another release. Nobody picks them during the pause.
create or replace function gaia.park_pulled(
    the_worker bigint, the_epoch integer, subsystems text[], keys text[], tokens bigint[], pause interval) returns void
language plpgsql as $$
declare
    part record;
begin
    perform from gaia.pull_worker where worker = the_worker for no key update;
    for part in
        select subsystem, array_agg(key) as keys, array_agg(taken_at) as taken_ats
        from gaia.take_back_claims(the_worker, the_epoch, subsystems, keys, tokens) group by subsystem order by subsystem
    loop
        perform gaia.move_to_end(part.subsystem, part.keys, part.taken_ats);
        perform gaia.settle(part.subsystem, part.keys, part.taken_ats, true, pause);
    end loop;
end $$;

-- The client disconnected before the response to a claim was sent. Frees the jobs, unless another response has them too.
create or replace function gaia.withdraw_pulled(
    the_worker bigint, the_epoch integer, the_request text, subsystems text[], keys text[], tokens bigint[]) returns void
language plpgsql as $$
declare
    other_responses integer;
begin
    select resent ->> the_request into other_responses from gaia.pull_worker where worker = the_worker for no key update;
    if not exists (
        select from gaia.pull_claims_of(the_worker, the_epoch)
        where request = the_request and (subsystem, key, token) in (select * from unnest(subsystems, keys, tokens))) then
        -- These claims have ended, and a repeat of the request may have got other jobs since.
        return;
    elsif other_responses > 0 then
        update gaia.pull_worker set resent = resent || jsonb_build_object(the_request, other_responses - 1) where worker = the_worker;
        return;
    end if;
    perform from (
        select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(token) as tokens
        from gaia.pull_claims_of(the_worker, the_epoch) where request = the_request
    ) claimed, gaia.unclaim_pulled(the_worker, the_epoch, claimed.subsystems, claimed.keys, claimed.tokens);
end $$;

-- Ends the deliveries of completed attempts. A worker can release a job again and again, for example if it does not know the type. That job
-- must not keep the worker from other jobs. So from its second release on, it goes to the end of its lane, after a pause that grows.
create or replace function gaia.settle_pulled(
    subsystems text[], keys text[], taken_ats timestamptz[], are_published boolean[], are_released boolean[]) returns void
language plpgsql as $$
declare
    part record;
begin
    for part in
        select subsystem, coalesce(is_published, true) as is_published, case when is_released then (
                select case when count(*) > 1 then interval '250 milliseconds' * 2 ^ (count(*) - 2) end
                from (
                    select from gaia.pull_receipt where key = given.key and subsystem = given.subsystem and verb = 'release' limit 9
                ) releases
                where not exists (select from gaia.pull_subsystem where name = given.subsystem and is_built_in)) end as pause,
            array_agg(key) as keys, array_agg(taken_at) as taken_ats
        from unnest(subsystems, keys, taken_ats, are_published, are_released) as given (subsystem, key, taken_at, is_published, is_released)
        group by 1, 2, 3 order by 1
    loop
        if part.pause is not null then
            perform gaia.move_to_end(part.subsystem, part.keys, part.taken_ats);
        end if;
        perform gaia.settle(part.subsystem, part.keys, part.taken_ats, part.is_published, part.pause);
    end loop;
end $$;
