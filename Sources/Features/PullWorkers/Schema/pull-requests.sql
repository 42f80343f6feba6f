-- The requests of pull workers. A refused request raises an error with an SQLSTATE of class GA: see `PullRefusal`.

-- Checks that the scopes of a caller's grants `work:` cover a worker. The message of the error is the scope that is missing.
create or replace function gaia.check_work_grants(scopes text[], w gaia.worker) returns void
language plpgsql as $$
declare
    missing text;
begin
    select s into missing from unnest(w.subsystems) s where not scopes && array['*', s, s || '@' || w.name];
    if found then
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

-- Registers a pull worker. If a live worker has this name and host, the caller becomes that worker and keeps its jobs.
-- `profile` is a `PullProfile`.
create or replace function gaia.register_pull_worker(
    the_principal text, scopes text[], profile jsonb, the_version text, lease_ms bigint, workers_max integer
) returns gaia.worker
language plpgsql as $$
declare
    wanted constant gaia.worker := jsonb_populate_record(null::gaia.worker, profile);
    lease constant interval := lease_ms * interval '1 millisecond';
    me gaia.worker;
    pushed text;
    -- The principals whose grants reserve the name, hashed like `the_principal`.
    owners constant text[] := array(
        select encode(sha256(convert_to(t.principal, 'utf8')), 'hex') from gaia.token t, unnest(t.grants) g
        where substring(g from '^work:[^@]*@(.*)') = wanted.name and (t.expires_at is null or t.expires_at > now()));
begin
    perform gaia.check_work_grants(scopes, wanted);
    select s into pushed from unnest(wanted.subsystems) s
    where not exists (select from gaia.pull_subsystem p where p.name = s);
    if found then
        raise exception 'Swift workers serve the subsystem %; to switch it: gaia subsystem set % --pull', pushed, pushed
            using errcode = 'GA007';
    end if;
    if gaia.zone_time(now(), profile ->> 'zone') is null then
        raise exception 'there is no time zone ''%''; use a name such as Europe/Berlin', profile ->> 'zone'
            using errcode = 'GA006';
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
    if me.id is not null then
        -- It gets the jobs of that worker, and another JWT of the same user can have fewer grants.
        me.subsystems := array(select subsystem from gaia.pull_claim where worker = me.id and epoch = me.epoch);
        perform gaia.check_work_grants(scopes, me);
    else
        if (select count(*) from gaia.worker w join gaia.pull_worker p on p.worker = w.id
            where w.mode = 'remote' and w.state <> 'gone' and p.principal = the_principal) >= workers_max then
            raise exception 'this token has % live workers; let some leave, or raise pull.workers', workers_max
                using errcode = 'GA008';
        end if;
        -- Retention keeps workers for days. That is too long for those of a client that registers and leaves in a loop.
        delete from gaia.worker
        where id = any (array(
            select w.id from gaia.worker w
            where w.state = 'gone' and not exists (select from gaia.pull_claim c where c.worker = w.id) and w.id = any (array(
                select worker from gaia.pull_worker where principal = the_principal order by worker desc offset 10 * workers_max))
            for update skip locked));
        -- A process that was only cut off begins a new epoch in its old row. Then gaia.has_survived does not blame its jobs.
        update gaia.worker w
        set epoch = w.epoch + 1, state = case when p.drained then 'draining' else 'live' end, gone_at = null
        from gaia.pull_worker p
        where w.id = (profile ->> 'previous')::bigint and w.name = wanted.name and w.host = wanted.host
          and p.worker = w.id and p.principal = the_principal
        returning w.* into me;
    end if;
    if me.id is null then
        insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until, mode)
        values (wanted.name, wanted.host, 0, the_version, wanted.subsystems, wanted.slots, now() + lease, 'remote')
        returning * into me;
    else
        update gaia.worker set subsystems = wanted.subsystems, slots = wanted.slots, lease_until = now() + lease, renewed_at = now()
        where id = me.id
        returning * into me;
    end if;

    insert into gaia.pull_worker as p (worker, principal, kind, capabilities)
    values (me.id, the_principal, profile ->> 'kind', array(select jsonb_array_elements_text(profile -> 'capabilities')))
    on conflict (worker) do update set kind = excluded.kind, capabilities = excluded.capabilities, poll = p.poll + 1;
    delete from gaia.preference where worker = me.id;
    insert into gaia.preference (worker, lesson, starts, ends, zone)
    select me.id, h ->> 'lesson', (h ->> 'from')::time, (h ->> 'to')::time, profile ->> 'zone'
    from jsonb_array_elements(profile -> 'hours') h
    union all
    select me.id, profile ->> 'lesson', null, null, null where profile ? 'lesson';
    return me;
end $$;

-- A claimed job as its worker gets it: `ClaimedJob` in openapi.json.
create or replace function gaia.claimed_job(c gaia.pull_claim) returns text
language plpgsql as $$
begin
    return (
        select json_build_object(
            'id', j.subsystem || '/' || j.key, 'token', c.token, 'type', j.type, 'key', j.key, 'payload', j.payload::json,
            'attempt', j.attempt, 'max_attempts', j.attempts_max, 'claim_limit_ms', c.limit_ms,
            'deadline_ms', c.deadline_ms, 'subject', j.subject, 'traceparent', j.traceparent, 'progress', j.progress - 'at',
            'notes', coalesce((select t.notes from gaia.task t where j.subsystem = 'session' and t.key = j.key), '[]'))
        from gaia.job j
        where j.subsystem = c.subsystem and j.key = c.key);
end $$;

-- Returns jobs that a worker has already claimed: those of one request, or all if `the_request` is null. In that case it leaves out
-- claims that may have ended in a lost commit, so that no token starts a job twice. A renewal lists them, and the worker releases them.
create or replace function gaia.resend_claims(the_worker bigint, the_epoch integer, the_request text) returns setof text
language plpgsql as $$
declare
    claim gaia.pull_claim;
begin
    for claim in
        select c.*
        from gaia.pull_claim c join gaia.job j on j.subsystem = c.subsystem and j.key = c.key
        where c.worker = the_worker and c.epoch = the_epoch and coalesce(c.request = the_request, not gaia.may_have_ended(c.token))
        order by j.subsystem, j.key
        for no key update of j
    loop
        update gaia.pull_claim set responses = responses + 1
        where subsystem = claim.subsystem and key = claim.key and token = claim.token;
        if found then
            return next gaia.claimed_job(claim);
        end if;
    end loop;
end $$;

-- The preferences that apply at this time of day.
create or replace view gaia.current_preference as
select p.worker, p.lesson, p.starts is null as is_own
from gaia.preference p
cross join lateral (select (now() at time zone p.zone)::time as local) l
where case when p.starts is null then true
    when p.starts < p.ends then l.local >= p.starts and l.local < p.ends
    else l.local >= p.starts or l.local < p.ends end;

-- The buckets that are not paused and have an open offer. `since` is the time of the oldest. While a ready session prefers the
-- bucket's lesson, others get only the offers from before `open_before`. `avoids` is a worker that must leave the bucket to others.
create or replace function gaia.choices(affinity_wait interval) returns table (
    bucket text, subsystem text, priority integer, lesson text, capabilities text[], alone boolean, since timestamptz,
    avoids bigint, open_before timestamptz)
language sql stable as $$
    select h.bucket, pulled.name, h.priority, h.lesson, h.capabilities, h.alone, oldest.since, a.worker,
        case when s.is_preferred and oldest.since <= latest then now() - affinity_wait else 'infinity' end
    from gaia.pull_subsystem pulled
    cross join lateral gaia.offer_heads(pulled.name || '/') h
    cross join lateral (
        select h.since, h.offered_at
        where h.paths = '{}' or not exists (select from gaia.pull_claim c where c.paths && h.prefixes or c.prefixes && h.paths)
        union all (
            -- The head waits for its paths, and thousands behind it may too. So the paths in use become the keys of two objects,
            -- once per statement. Searching those is much faster than an index lookup for each offer.
            select o.since, o.offered_at
            from gaia.offer o
            where o.bucket = h.bucket and not (
                (select jsonb_object_agg(p, 0) from gaia.pull_claim c, unnest(c.paths) p) ?| o.prefixes
                or (select jsonb_object_agg(p, 0) from gaia.pull_claim c, unnest(c.prefixes) p) ?| o.paths)
            order by o.since
            limit 1)
        limit 1
    ) oldest
    -- A later time means that the clock was set back. No offer must wait for that.
    cross join lateral (select now() + interval '1 second' as latest) n
    cross join lateral (
        select case when oldest.offered_at between now() - affinity_wait and latest then h.last_worker end as worker
    ) a
    left join lateral (
        select true as is_preferred
        from gaia.current_preference p
        cross join lateral (select * from gaia.live_pull_worker where id = p.worker offset 0) w
        where p.lesson = h.lesson and p.worker is distinct from a.worker
          and w.status = 'ready' and h.subsystem = any (w.subsystems) and w.capabilities @> h.capabilities
        limit 1
    ) s on true
    where not exists (select from gaia.pause p where p.scope in ('*', h.subsystem, h.type))
$$;

-- Whether a free worker can run the jobs of a bucket.
create or replace function gaia.can_run(w gaia.free_pull_worker, subsystem text, capabilities text[], alone boolean, avoids bigint)
returns boolean
language sql immutable as $$
    select subsystem = any (w.subsystems) and w.capabilities @> capabilities and (w.jobs = 0 or not alone)
        and w.id is distinct from avoids
$$;

-- Chooses the next offer for a worker, and locks it and its job. The order is: priority, the worker's own lesson, the lessons of
-- its hours, age. A task that no session prefers ranks like the own lesson after `affinity_wait`, so it cannot starve.
create or replace function gaia.next_offer(me gaia.free_pull_worker, affinity_wait interval) returns setof gaia.offer
-- Offers must come from the index in their order, as in gaia.offer_heads.
language plpgsql set enable_sort = off set jit = off as $$
declare
    own text;
    preferred text[];
begin
    select min(p.lesson) filter (where p.is_own), array_agg(p.lesson) into own, preferred
    from gaia.current_preference p where p.worker = me.id;
    return query
    select o.*
    from (
        select c.bucket, c.priority, c.since,
            case when c.lesson = own then 0
                when c.lesson = any (preferred) then 1
                when c.open_before = 'infinity' and c.since <= now() - affinity_wait then 0
                else 2 end as rank,
            case when c.lesson = any (preferred) then 'infinity' else c.open_before end as open_before
        from gaia.choices(affinity_wait) c
        where gaia.can_run(me, c.subsystem, c.capabilities, c.alone, c.avoids)
        order by c.priority desc, rank, c.since
    ) b
    cross join lateral (
        select o.*
        from gaia.open_offer o
        cross join lateral (select from gaia.job where subsystem = o.subsystem and key = o.key for update skip locked) j
        where o.bucket = b.bucket and o.since between b.since and b.open_before
        order by o.since
        limit 1
        for update of o skip locked
    ) o
    order by b.priority desc, b.rank, b.since
    limit 1;
end $$;

-- Claims up to `wanted` jobs. The first try of a request passes null as `the_poll`. While the request waits, its further tries
-- pass the number that the first one returned.
create or replace function gaia.claim_offers(
    the_principal text, scopes text[], the_worker bigint, the_epoch integer, the_request text, inout the_poll bigint,
    wanted integer, affinity_wait interval, time_limit interval, out status text, out jobs text[])
language plpgsql as $$
declare
    owner constant gaia.worker := gaia.check_pull_worker(the_principal, scopes, the_worker, the_epoch);
    -- No further job is added to a response of this size, or after this time. Other requests wait for the connection.
    bytes_left integer := 4 << 20;
    stop_at constant timestamptz := clock_timestamp() + time_limit;
    lowest_token constant bigint := gaia.token_floor();
    me gaia.free_pull_worker;
    chosen gaia.offer;
    stored gaia.job;
    claim gaia.pull_claim;
begin
    if wanted > owner.slots then
        raise exception '''max'' is %, but the worker has % slots; claim fewer jobs, or register with more ''slots''',
            wanted, owner.slots using errcode = 'GA006';
    end if;
    -- The row's lock allows one claim of this worker at a time.
    update gaia.pull_worker set poll = coalesce(the_poll, poll + 1)
    where worker = the_worker and poll = coalesce(the_poll, poll)
    returning poll into the_poll;
    if not found then
        raise exception 'this worker has claimed or registered again since; send one claim at a time' using errcode = 'GA005';
    end if;
    select w.status into status from gaia.live_pull_worker w where w.id = the_worker;
    -- A worker whose subsystems were all switched to Swift workers has nothing left to wait for.
    if status is null or not exists (select from gaia.pull_subsystem p where p.name = any (owner.subsystems)) then
        status := 'draining';
    end if;
    jobs := array(select gaia.resend_claims(the_worker, the_epoch, the_request));
    if jobs <> '{}' then
        return;
    end if;

    -- A round can also drop an offer. The bound keeps the transaction short if thousands were cancelled.
    for round in 1..wanted + 100 loop
        exit when cardinality(jobs) = wanted or bytes_left <= 0 or round > 1 and clock_timestamp() > stop_at;
        select * into me from gaia.free_pull_worker w where w.id = the_worker;
        exit when not found;
        select * into chosen from gaia.next_offer(me, affinity_wait);
        exit when not found;
        if chosen.paths <> '{}' then
            -- Two claims can choose overlapping tasks at the same time. The second waits here, and then sees the first.
            perform pg_advisory_xact_lock(x'47414951'::integer, 0);
            continue when exists (select from gaia.pull_claim c where c.paths && chosen.prefixes or c.prefixes && chosen.paths);
        end if;
        delete from gaia.offer where subsystem = chosen.subsystem and key = chosen.key;
        select * into stored from gaia.job where subsystem = chosen.subsystem and key = chosen.key;
        continue when stored.state <> 'queued';
        if stored.deadline_at <= now() then
            perform gaia.discard_queued(stored.subsystem, stored.key, 'deadline', 'the job did not finish before its deadline');
            continue;
        end if;
        update gaia.job
        set state = 'running', attempt = attempt + 1, token = greatest(token + 1, lowest_token), worker = the_worker,
            epoch = the_epoch, claimed_at = now(), alone = chosen.alone
        where subsystem = chosen.subsystem and key = chosen.key
        returning * into stored;
        -- Left over if a Swift worker took the job from a dead pull worker, between two switches.
        delete from gaia.pull_claim where subsystem = chosen.subsystem and key = chosen.key;
        insert into gaia.pull_claim (subsystem, key, worker, epoch, token, request, alone, paths, prefixes, limit_ms, deadline_ms)
        values (
            chosen.subsystem, chosen.key, the_worker, the_epoch, stored.token, the_request, chosen.alone, chosen.paths,
            chosen.prefixes,
            coalesce((select p.claim_limit_ms from gaia.pull_subsystem p where p.name = chosen.subsystem), 600000),
            extract(epoch from stored.deadline_at - now()) * 1000)
        returning * into claim;
        jobs := jobs || gaia.claimed_job(claim);
        bytes_left := bytes_left - octet_length(stored.payload);
    end loop;
end $$;

-- The client disconnected before the response to a claim was sent. Offers the jobs again, unless another response has them too.
create or replace function gaia.withdraw_claims(the_worker bigint, the_epoch integer, the_request text) returns void
language plpgsql as $$
declare
    claim gaia.pull_claim;
begin
    for claim in
        select c.*
        from gaia.pull_claim c join gaia.job j on j.subsystem = c.subsystem and j.key = c.key
        where c.worker = the_worker and c.epoch = the_epoch and c.request = the_request and j.token = c.token
        order by j.subsystem, j.key
        for no key update of j
    loop
        update gaia.pull_claim set responses = responses - 1 where subsystem = claim.subsystem and key = claim.key;
        delete from gaia.pull_claim where subsystem = claim.subsystem and key = claim.key and responses = 0;
        continue when not found;
        update gaia.job set state = 'queued', attempt = attempt - 1, worker = null, epoch = null,
            -- If this claim started the deadline, the next one starts it again.
            deadline_at = nullif(deadline_at, claimed_at + deadline)
        where subsystem = claim.subsystem and key = claim.key;
        perform gaia.put_offer(claim.subsystem, claim.key);
    end loop;
end $$;

-- Adds a note to a task, unless it repeats the last one. A task keeps its last 20 notes.
create or replace function gaia.add_note(the_subsystem text, the_key text, the_worker bigint, note text) returns void
language plpgsql as $$
begin
    if the_subsystem = 'session' and note <> '' then
        update gaia.task t
        set notes = case when jsonb_array_length(t.notes) < 20 then t.notes else t.notes - 0 end || n.entry
        from (select jsonb_build_object('session', w.name, 'note', note) as entry from gaia.worker w where w.id = the_worker) n
        where t.key = the_key and t.notes -> -1 is distinct from n.entry;
    end if;
end $$;

-- Ends a claim after `SQL.complete` has written its outcome, in the same transaction. Returns the job's new state, also for a repeat
-- of the request. Returns null if the claim is stale.
create or replace function gaia.end_claim(
    the_worker bigint, the_epoch integer, the_subsystem text, the_key text, the_token bigint, the_verb text, note text,
    out new_state text, out is_new boolean)
language plpgsql as $$
begin
    delete from gaia.pull_claim c using gaia.job j
    where c.subsystem = the_subsystem and c.key = the_key and (c.worker, c.epoch, c.token) = (the_worker, the_epoch, the_token)
      and j.subsystem = the_subsystem and j.key = the_key and j.token = the_token and j.state <> 'running'
    returning j.state into new_state;
    is_new := found;
    if not is_new then
        select r.state into new_state from gaia.pull_receipt r
        where (r.key, r.subsystem, r.token, r.worker, r.epoch, r.verb)
            = (the_key, the_subsystem, the_token, the_worker, the_epoch, the_verb);
        return;
    end if;
    insert into gaia.pull_receipt (worker, epoch, subsystem, key, token, verb, state)
    values (the_worker, the_epoch, the_subsystem, the_key, the_token, the_verb, new_state)
    -- Tokens start again when a deleted job's key is used again.
    on conflict on constraint pull_receipt_pkey do update set verb = excluded.verb, state = excluded.state, at = now();
    perform gaia.add_note(the_subsystem, the_key, the_worker, note);
    if new_state = 'queued' then
        perform gaia.put_offer(the_subsystem, the_key);
    elsif new_state not in ('retrying', 'scheduled') then
        perform gaia.publish_now(the_subsystem, the_key);
    end if;
    -- A slot is free now, and maybe a path.
    perform pg_notify('gaia_offer', '');
end $$;

-- Rescues the jobs of pull workers whose epoch has ended: of one worker, or of all if `the_worker` is null. Jobs that another
-- statement has locked are left to the leader's next round. Returns how many were rescued.
create or replace function gaia.rescue_claims(the_worker bigint) returns integer
language plpgsql as $$
declare
    lost record;
    rescued integer := 0;
begin
    for lost in
        select c.subsystem, c.key, c.token, j.job
        from gaia.pull_claim c
        cross join lateral (
            select job from gaia.job
            where subsystem = c.subsystem and key = c.key
              and not exists (select from gaia.worker w where w.id = c.worker and w.epoch = c.epoch and w.state <> 'gone')
            for no key update skip locked
        ) j
        where c.worker = coalesce(the_worker, c.worker)
        limit 1000
    loop
        if (lost.job).state = 'running' and (lost.job).token = lost.token then
            perform gaia.rescue_job(lost.job);
            rescued := rescued + 1;
        else
            delete from gaia.pull_claim where subsystem = lost.subsystem and key = lost.key and token = lost.token;
        end if;
    end loop;
    return rescued;
end $$;

revoke execute on function
    gaia.check_pull_worker, gaia.register_pull_worker, gaia.claimed_job, gaia.resend_claims, gaia.next_offer, gaia.claim_offers,
    gaia.withdraw_claims, gaia.add_note, gaia.end_claim, gaia.rescue_claims
from public;
