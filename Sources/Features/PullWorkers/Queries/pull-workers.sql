-- Pull workers: their subsystems, the jobs that are offered to them, and their claims.

-- name: subsystemPull
-- Lets pull workers serve a subsystem, or changes its settings. Null keeps a setting. The statement locks the table before it reads
-- the workers, so no Swift worker can start in between. It returns a Swift worker that prevents the switch.
-- $1 name, $2 attempts at most, $3 claim limit in ms, $4 repeatable
with serving as (
    select name from gaia.worker where state <> 'gone' and mode = 'push' and $1 = any (subsystems) limit 1
), stored as (
    insert into gaia.pull_subsystem as p
    select $1, coalesce($2::int4, 10), coalesce($3::int8, 600000), coalesce($4::bool, true)
    where not exists (select from serving)
    on conflict (name) do update
    set attempts_max = coalesce($2::int4, p.attempts_max), claim_limit_ms = coalesce($3::int8, p.claim_limit_ms),
        repeatable = coalesce($4::bool, p.repeatable)
)
select name from serving;

-- name: subsystemList
-- The subsystems that pull workers serve.
select name, attempts_max, claim_limit_ms, repeatable from gaia.pull_subsystem order by name;

-- name: offer
-- Stores and offers delivered jobs of pull subsystems: see gaia.offer_job.
-- $1 to $14 as in `SQL.hold`, $15 tasks
select a.position, gaia.offer_job(
    a.subsystem, a.key, a.type, a.payload, a.reply_to, a.correlation_id, a.subject, a.traceparent, a.producer, a.attempts_max,
    a.deadline_ms, a.backoff, a.urgent, a.task::jsonb) as verdict
from unnest(
    $1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
    $10::int4[], $11::int8[], $12::bool[], $13::text[], $14::bool[], $15::text[]
) with ordinality as a (subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, producer, attempts_max,
    deadline_ms, repeatable, backoff, urgent, task, position)
order by a.subsystem, a.key;

-- name: offersReturn
-- Sends offers back to the broker if their subsystem was switched to Swift workers.
-- $1 term, $2 at most
with returned as (
    delete from gaia.offer
    where ctid = any (array(
        select o.ctid
        from gaia.offer_head h
        cross join lateral (select ctid, subsystem, key from gaia.offer where bucket = h.bucket offset 0) o
        cross join lateral (select from gaia.job where subsystem = o.subsystem and key = o.key for no key update skip locked) j
        where not exists (select from gaia.pull_subsystem p where p.name = h.subsystem)
          and exists (select from gaia.leader where term = $1)
        limit $2))
    returning subsystem, key
)
select gaia.publish_now(subsystem, key)::text from returned order by subsystem, key;

-- name: offersStuck
-- Offers that no live worker can take, by reason. $1 the most to count in a bucket; null for all
select s.subsystem, s.reason, sum(o.jobs)::int8 as jobs, (extract(epoch from now() - min(s.since)) * 1000)::int8 as oldest_ms
from gaia.stuck_bucket s
cross join lateral (select count(*) as jobs from (select from gaia.offer where bucket = s.bucket order by since limit $1::int8) b) o
group by s.subsystem, s.reason
order by jobs desc, s.subsystem, s.reason
limit 20;

-- name: explainOffer
-- What keeps an offered job from the pull workers. No row: it is not offered.
-- $1 subsystem, $2 key, $3 affinity wait in ms
select o.alone, u.key as path_task, u.name as path_session,
    (select s.reason from gaia.stuck_bucket s where s.bucket = o.bucket) as stuck,
    (select o.lesson from gaia.choices($3 * interval '1 millisecond') c
        where c.bucket = o.bucket and o.since > c.open_before) as reserved_for,
    (select count(*) from gaia.free_pull_worker w where gaia.can_run(w, o.subsystem, o.capabilities, o.alone, null)) as free
from gaia.offer o
left join lateral (
    select c.key, w.name
    from gaia.pull_claim c join gaia.worker w on w.id = c.worker
    where (c.paths && o.prefixes or c.prefixes && o.paths)
    order by c.key
    limit 1
) u on true
where o.subsystem = $1 and o.key = $2;

-- name: pullOverview
-- The jobs and workers of each pull subsystem. `gaia top` reads it every second, so it counts at most $1 offers of each.
select p.name,
    -- The order makes the planner use the index, and so skip the offers of other subsystems.
    (select count(*) from (select from gaia.offer where subsystem = p.name order by key limit $1) o) as offered,
    coalesce(extract(epoch from now() - h.since), 0)::float8 as oldest_seconds,
    (select count(*) from gaia.pull_claim where subsystem = p.name) as running,
    (select count(*) from gaia.worker where mode = 'remote' and state <> 'gone' and p.name = any (subsystems)) as workers
from gaia.pull_subsystem p
left join (select subsystem, min(since) as since from gaia.offer_head group by subsystem) h on h.subsystem = p.name
order by p.name;

-- name: pullState
-- The jobs and workers of all pull subsystems, for metrics.
select
    (select count(*) from gaia.worker where state <> 'gone' and mode = 'remote')::int8 as workers,
    (select count(*) from gaia.offer)::int8 as offers,
    coalesce((select extract(epoch from now() - min(since)) from gaia.offer_head), 0)::float8 as offer_seconds,
    coalesce((select extract(epoch from now() - min(s.since)) from gaia.stuck_bucket s
        where not exists (select from gaia.pause p where p.scope in ('*', s.subsystem))), 0)::float8 as stuck_offer_seconds;

-- name: pullCheck
-- Fails unless the principal owns the worker, has its grants, and the epoch has not ended.
-- $1 principal, $2 scopes, $3 worker, $4 epoch, or null for any
select name from gaia.check_pull_worker($1, $2, $3, $4);

-- name: pullRegister
-- $1 principal, $2 scopes, $3 profile, $4 version, $5 lease in ms, $6 the most workers of a principal
select me.id, me.epoch, array(select gaia.resend_claims(me.id, me.epoch, null)) as jobs
from gaia.register_pull_worker($1, $2, $3::jsonb, $4, $5, $6) me;

-- name: pullRenew
-- Renews the lease of a pull worker, and stores what it says about itself. Null changes nothing.
-- $1 worker, $2 epoch, $3 lease in ms, $4 busy for ms, $5 its question for a person; '' for none
with renewed as (
    update gaia.worker set lease_until = now() + $3 * interval '1 millisecond', renewed_at = now()
    where id = $1 and epoch = $2 and state <> 'gone'
    returning id
)
update gaia.pull_worker
set busy_until = coalesce(now() + $4::int8 * interval '1 millisecond', busy_until),
    question = nullif(coalesce($5::text, question), ''),
    answer = case when coalesce($5::text, question) = question then answer end
where worker = (select id from renewed) and num_nonnulls($4::int8, $5::text) > 0;

-- name: pullStatus
-- What a pull worker learns when it renews its lease: `Renewal` in openapi.json.
-- $1 worker
select json_build_object(
    'status', w.status,
    'answer', (select answer from gaia.pull_worker where worker = w.id),
    'jobs', array(
        select json_build_object(
            'id', c.subsystem || '/' || c.key, 'token', c.token,
            'cancel', (select x.reason from gaia.cancellation x where x.subsystem = c.subsystem and x.key = c.key))
        from gaia.pull_claim c
        where c.worker = w.id and c.epoch = w.epoch))::text
from gaia.live_pull_worker w
where w.id = $1;

-- name: pullClaim
-- $1 principal, $2 scopes, $3 worker, $4 epoch, $5 request, $6 poll, $7 at most, $8 affinity wait in ms, $9 time limit in ms
select the_poll, status, jobs
from gaia.claim_offers($1, $2, $3, $4, $5, $6, $7, $8 * interval '1 millisecond', $9 * interval '1 millisecond');

-- name: pullMatch
-- For each bucket with open offers: how many, and which waiting workers should try to claim them, the best first. It locks nothing.
-- $1 the waiting workers, the one that has waited longest first; $2 affinity wait in ms; $3 the most offers and workers per bucket
with free as materialized (
    -- PostgreSQL computes only as many of these rows as are read.
    select f.w
    from unnest($1::int8[]) as waiting (id)
    cross join lateral (select w from gaia.free_pull_worker w where w.id = waiting.id offset 0) f
)
-- Offers with the same time can come before the open one, so the count can miss it.
select greatest(o.offers, 1), array(
    select (w).id
    from (
        select f.w
        from (
            select p.worker as id from gaia.current_preference p where p.lesson = c.lesson order by p.is_own desc offset 0
        ) preferring
        cross join lateral (select w from gaia.free_pull_worker w where w.id = preferring.id offset 0) f
        where preferring.id = any ($1::int8[])
        union all
        select w from free where c.since <= c.open_before
    ) candidate
    where gaia.can_run(w, c.subsystem, c.capabilities, c.alone, c.avoids)
    limit $3) as workers
from gaia.choices($2 * interval '1 millisecond') c
cross join lateral (
    select count(*) as offers
    from (select paths, prefixes from gaia.offer where bucket = c.bucket and since >= c.since order by since limit $3) o
    where o.paths = '{}' or not exists (select from gaia.pull_claim r where r.paths && o.prefixes or r.prefixes && o.paths)
) o
order by c.priority desc, c.since;

-- name: pullWithdraw
-- $1 worker, $2 epoch, $3 request
select gaia.withdraw_claims($1, $2, $3)::text;

-- name: pullAttempts
-- The attempts among these that the epoch still owns, with what is needed to decide about a retry and to publish events.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens
select j.key, j.type, j.token, j.attempt, j.attempts_max, j.backoff, j.repeatable, j.correlation_id, j.subject, j.traceparent,
    (extract(epoch from now() - coalesce(j.replayed_at, j.due_at, j.created_at)) * 1000)::int8 as age_ms,
    (extract(epoch from now() - j.claimed_at) * 1000)::int8 as ran_ms, w.name as worker,
    not j.repeatable and gaia.may_have_ended(j.token) as may_have_run,
    (select x.reason from gaia.cancellation x where x.subsystem = j.subsystem and x.key = j.key) as cancel_reason
from unnest($3::text[], $4::text[], $5::int8[]) as n (subsystem, key, token)
cross join lateral (select * from gaia.job where subsystem = n.subsystem and key = n.key offset 0) j
join gaia.worker w on w.id = $1 and w.epoch = $2 and w.state <> 'gone'
where j.state = 'running' and j.token = n.token and j.worker = $1 and j.epoch = $2;

-- name: pullLock
-- Locks the jobs that an epoch runs under these tokens, for the following statements of the transaction.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens
select
from (
    select * from unnest($3::text[], $4::text[], $5::int8[]) as u (subsystem, key, token) order by subsystem, key
) n
cross join lateral (
    select from gaia.job
    where subsystem = n.subsystem and key = n.key and token = n.token and worker = $1 and epoch = $2
    for no key update
) j;

-- name: pullProgress
-- Extends the claims that the epoch still owns, and stores their progress. A report without a fraction keeps the last one.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens, $6 fractions, $7 notes, $8 the longest note in gaia.job
with extended as (
    update gaia.pull_claim c set extensions = c.extensions + 1
    from unnest($3::text[], $4::text[], $5::int8[], $6::float8[], $7::text[]) as n (subsystem, key, token, fraction, note)
    where c.subsystem = n.subsystem and c.key = n.key and c.token = n.token and c.worker = $1 and c.epoch = $2
    returning n.*
)
update gaia.job j
set progress = jsonb_strip_nulls(jsonb_build_object(
    'fraction', coalesce(to_jsonb(round(e.fraction::numeric, 4)::float8), j.progress -> 'fraction', '0'),
    'note', coalesce(left(e.note, $8), j.progress ->> 'note'), 'at', gaia.time_text(now())))
from extended e
where j.subsystem = e.subsystem and j.key = e.key
returning j.subsystem, j.key, (j.progress - 'at')::text, gaia.add_note(j.subsystem, j.key, $1, e.note)::text;

-- name: pullSettle
-- Ends claims after `SQL.complete`: see gaia.end_claim.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens, $6 verb, $7 notes
select e.new_state, e.is_new
from (
    select * from unnest($3::text[], $4::text[], $5::int8[], $7::text[]) with ordinality as u (subsystem, key, token, note, position)
    order by subsystem, key
) n
cross join lateral gaia.end_claim($1, $2, n.subsystem, n.key, n.token, $6, n.note) e
order by n.position;

-- name: pullLeft
-- After `SQL.releaseWorker`: offers the jobs of a worker that has left. No row: it did not leave in this epoch.
-- $1 worker, $2 epoch
select gaia.rescue_claims(id) from gaia.worker where id = $1 and epoch - 1 = $2 and lease_until = gone_at;

-- name: pullRescue
-- Offers the jobs of dead pull workers again.
-- $1 term
select gaia.rescue_claims(null) from gaia.leader where term = $1;

-- name: pullClaims
-- All claims of pull workers, for the leader that watches their time limits.
-- $1 term
select subsystem, key, token, worker, epoch, extensions, limit_ms, deadline_ms
from gaia.pull_claim
where exists (select from gaia.leader where term = $1);

-- name: pullExpire
-- Whether the leader can end an attempt: it still leads, and no progress was reported since it looked.
-- $1 term, $2 subsystem, $3 key, $4 token, $5 extensions, or null for any
select from gaia.pull_claim
where subsystem = $2 and key = $3 and token = $4 and extensions = coalesce($5::int8, extensions)
  and exists (select from gaia.leader where term = $1);

-- name: pullTidy
-- Deletes receipts after an hour, the preferences of sessions that are gone, and offers and claims whose job was deleted.
-- $1 term, $2 the most receipts
with now_leading as (
    select from gaia.leader where term = $1
), preferences as (
    delete from gaia.preference
    where ctid = any (array(
        select p.ctid from gaia.preference p
        where (select w.state from gaia.worker w where w.id = p.worker) = 'gone' and exists (select from now_leading)
        for update skip locked))
), offers as (
    delete from gaia.offer o using gaia.offer_head h
    where o.subsystem = h.subsystem and o.key = h.key and exists (select from now_leading)
      and not exists (select from gaia.job j where j.subsystem = h.subsystem and j.key = h.key)
), claims as (
    delete from gaia.pull_claim c
    where not exists (select from gaia.job j where j.subsystem = c.subsystem and j.key = c.key) and exists (select from now_leading)
)
delete from gaia.pull_receipt
where ctid = any (array(
    select ctid from gaia.pull_receipt r
    where at < now() - interval '1 hour' and exists (select from now_leading)
      -- `SQL.resultsDue` still needs it.
      and not exists (select from gaia.scheduled_job a where a.subsystem = r.subsystem and a.key = r.key and a.reason || '' = 'answer')
    limit $2));
