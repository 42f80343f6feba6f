-- Pull workers: their claims, and how these end.

-- name: pullShared
-- This transaction serves many requests, so it waits only a moment for a lock that one of them needs.
select set_config('lock_timeout', '250ms', true);

-- name: pullClaimCheck
-- Fails with the reason for which `SQL.pullClaim` leaves out a request.
-- $1 principal, $2 scopes, $3 worker, $4 epoch, $5 poll, $6 at most
select gaia.check_pull_claim($1, $2, $3, $4, $5, $6)::text;

-- name: pullClaim
-- $1 principals, $2 scopes, $3 workers, $4 epochs, $5 requests, $6 polls, $7 at most; $8 whether a feature has made its own choice
select * from gaia.claim_pulled($1, $2, $3, $4, $5, $6, $7, $8);

-- name: pullJobs
-- The jobs that requests have claimed, as `ClaimedJob` in openapi.json. Without a request: all jobs of the worker, except for claims
-- that may have ended in a lost commit or have begun a step that must not be repeated. So no token starts a job or such a step twice.
-- A renewal lists those claims, and the worker releases them.
-- It leaves out the calls whose children the worker cannot read. If the worker makes such a call again, the error names the grant.
-- $1 workers, $2 epochs, $3 requests, $4 what each can read, separated by spaces
select coalesce((
    select array_agg(json_build_object(
        'id', c.subsystem || '/' || c.key, 'token', c.token, 'type', c.type, 'key', c.key, 'payload', c.payload::json,
        'idempotency_key', k.job_key,
        'step_keys', coalesce(case when c.revisions is not null then (
            select json_object_agg(name, k.job_key || '/' || name || gaia.revision_suffix(c.revisions, name))
            from jsonb_object_keys(c.revisions) name where name <> '') end, '{}'),
        'attempt', c.attempt, 'max_attempts', c.attempts_max,
        'claim_limit_ms', coalesce(s.claim_limits -> c.subsystem, '600000'),
        'deadline_ms', (date_part('epoch', c.deadline_at - c.claimed_at) * 1000)::int8, 'subject', c.subject, 'group', c.group_name,
        'traceparent', c.traceparent, 'progress', c.progress - 'at', 'run', c.run,
        'steps', coalesce(case when c.steps > 0 then (
            select json_object_agg(t.name, gaia.pulled_step(t) order by t.number) from gaia.step t
            where t.key = c.key and t.subsystem = c.subsystem and t.finished_at is not null
              and (t.child_key is null or gaia.unreadable_type(
                string_to_array(r.readable, ' ') || c.subsystem, t.child_subsystem, t.child_key, t.finished_at) is null)) end, '{}'),
        'notes', case when c.subsystem = any (s.choosing)
            then coalesce(gaia.pull_details(c.subsystem, c.key) -> 'notes', '[]') else '[]' end,
        'briefing', case when c.subsystem = any (s.choosing) then gaia.pull_briefing(c.key, string_to_array(r.readable, ' ') || c.subsystem) end
    )::text order by c.taken_at, c.priority desc, c.turn)
    from gaia.pull_claim c, lateral (select c.subsystem || '/' || c.key || gaia.revision_suffix(c.revisions, '') as job_key) k
    where c.worker = r.worker and c.epoch = r.epoch
      and case when r.request is null then c.steps_started = 0 and not gaia.may_have_ended(c.token)
        else c.request = r.request end), '{}')
from unnest($1::int8[], $2::int4[], $3::text[], $4::text[]) with ordinality as r (worker, epoch, request, readable, number), (
    select jsonb_object_agg(name, claim_limit_ms) as claim_limits, array_agg(name) filter (where has_own_choice) as choosing
    from gaia.pull_subsystem join gaia.subsystem using (name)
) s
order by r.number;

-- name: pullMatch
-- For each type with jobs in an open lane: how many are ready, which waiting workers can take them, and when a limit lets more start.
-- A row without a type is about the jobs that time makes ready. It locks nothing.
-- $1 the waiting workers, the one that has waited longest first; $2 the most jobs and workers of a row
with free as materialized (
    -- PostgreSQL computes only as many of these rows as are read.
    select w.*, held.jobs
    from unnest($1::int8[]) as waiting (id)
    cross join lateral (select * from gaia.live_pull_worker where id = waiting.id and status = 'ready' offset 0) w
    cross join lateral (select count(*) as jobs, max(priority) as top from gaia.backlog where worker = w.id and epoch = w.epoch) held
    where held.jobs < w.slots and held.top is distinct from 2000
      and (held.jobs = 0 or w.id <> all (array(
          select unnest(gaia.reserved_workers(array(select name from gaia.subsystem where is_remote and not has_own_choice))))))
)
select case when t.type is null then 1 else (
        select greatest(count(*), 1) from (select from gaia.backlog where subsystem = s.name and state = 'ready' limit $2) b) end as jobs,
    array(
        select id from free
        where coalesce(t.wait_ms, 0) = 0 and s.name = any (subsystems) and coalesce(t.type = any (types), true)
          and (jobs = 0 or not t.needs_idle)
        limit $2) as workers,
    nullif(t.wait_ms, 0) as wait_ms
from (select name, gaia.has_limits(name) as has_limits from gaia.subsystem where is_remote and not has_own_choice offset 0) s
cross join lateral (
    select null as type, false as needs_idle, wait_ms from gaia.backlog_wait_ms(s.name, false) wait_ms where wait_ms is not null
    union all
    select o.type, not exists (
            select from gaia.lane where subsystem = s.name and type = o.type and priority < 2000 and head is not null and opens_at is null),
        gaia.ms_until(l.opens_at)
    from gaia.open_types(s.name) as o (type)
    cross join lateral (
        select max(r.opens_at) as opens_at from (values (null), (o.type)) as scope (type), gaia.limit_room(s.name, scope.type, null) r
        where s.has_limits
    ) l
    where l.opens_at is distinct from 'infinity' and not exists (select from gaia.pause p where p.scope in ('*', s.name, o.type))
) t;

-- name: pullWithdraw
-- $1 worker, $2 epoch, $3 request; $4 subsystems, $5 keys and $6 tokens of the response
select gaia.withdraw_pulled($1, $2, $3, $4, $5, $6)::text;

-- name: pullActors
-- The name of each worker that the principal can act as, and whether the epoch lives.
-- $1 principals, $2 scopes, one per line; $3 workers, $4 epochs
select w.name, coalesce(w.epoch = r.epoch and w.state <> 'gone', false) as is_live
from unnest($1::text[], $2::text[], $3::int8[], $4::int4[]) with ordinality as r (principal, scopes, worker, epoch, number)
left join lateral (
    select w.name, w.epoch, w.state from gaia.worker w, gaia.pull_worker p
    where w.id = r.worker and p.worker = r.worker and p.principal || '' = r.principal
      and gaia.missing_work_grant(string_to_array(r.scopes, chr(10)), w.subsystems, w.name) is null
    offset 0
) w on true
order by r.number;

-- name: pullAttempts
-- One row for each claim. If it owns its job: what is needed to decide about a retry and to publish the outcome. Otherwise `ended_as`
-- has the state that an earlier request with this verb gave the job, if there was one.
-- $1 subsystems, $2 keys, $3 tokens, $4 workers, $5 epochs, $6 verbs
select coalesce(j.state = 'running', false) as is_owned,
    case when j.state = 'running' then null when j.state = 'succeeded' and n.verb = 'complete' then j.state else (
        select r.state from gaia.pull_receipt r
        where (r.key, r.subsystem, r.token, r.worker, r.epoch, r.verb) = (n.key, n.subsystem, n.token, n.worker, n.epoch, n.verb)
    ) end as ended_as,
    -- With the worker in the condition, the planner could read all taken rows instead of one by key.
    (select case when b.worker = j.worker and b.epoch = j.epoch then taken_at end from gaia.backlog b
        where b.key = n.key and b.subsystem = n.subsystem) as taken_at,
    j.type, j.attempt, j.attempts_max, j.backoff, j.repeatable, j.reply_to, j.correlation_id, j.subject, j.traceparent,
    (date_part('epoch', now() - j.aged_from) * 1000)::int8 as age_ms,
    (date_part('epoch', now() - j.claimed_at) * 1000)::int8 as ran_ms,
    case when n.verb = 'release' and not j.repeatable then gaia.may_have_ended(n.token) else false end as may_have_run,
    case when (n.verb <> 'complete' or j.steps > 0) and not j.is_undoing then (
        select x.reason from gaia.cancellation x where x.subsystem = n.subsystem and x.key = n.key) end as cancel_reason,
    case when j.steps_started > 0 then (
        select min(s.name) from gaia.step s where s.key = n.key and s.subsystem = n.subsystem and s.state = 'started') end as started_step,
    coalesce(
        case when j.steps > 0 then (
            select bool_or(not s.is_told) from gaia.step s where s.key = n.key and s.subsystem = n.subsystem and s.awaited_by = n.token) end,
        case when n.verb = 'suspend' and j.repeatable then case when gaia.may_have_ended(n.token) then false end end) as is_waiting,
    gaia.first_wait(j.created_at, j.queued_at, j.started_at, j.claimed_at) as wait_us,
    case when j.is_undoing then (select gaia.undo_reason(u) from gaia.job u where u.subsystem = n.subsystem and u.key = n.key) end
        as undo_reason
from unnest($1::text[], $2::text[], $3::int8[], $4::int8[], $5::int4[], $6::text[])
    with ordinality as n (subsystem, key, token, worker, epoch, verb, number)
left join lateral (
    select * from gaia.job where subsystem = n.subsystem and key = n.key and token = n.token and worker = n.worker and epoch = n.epoch
    offset 0
) j on true
order by n.number;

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
-- Stores the progress of the claims that the epoch still owns. Its new time extends them. A report without a fraction keeps the last one.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens, $6 fractions, $7 notes, $8 the longest note in gaia.job
update gaia.job j
set progress = jsonb_strip_nulls(jsonb_build_object(
    'fraction', coalesce(to_jsonb(round(n.fraction::numeric, 4)::float8), j.progress -> 'fraction', '0'),
    'note', coalesce(left(n.note, $8), j.progress ->> 'note'), 'at', gaia.time_text(now())))
from unnest($3::text[], $4::text[], $5::int8[], $6::float8[], $7::text[]) as n (subsystem, key, token, fraction, note)
where j.subsystem = n.subsystem and j.key = n.key and j.token = n.token and j.worker = $1 and j.epoch = $2 and j.state = 'running'
returning j.subsystem, j.key, (j.progress - 'at')::text, gaia.pull_note(j.subsystem, j.key, $1, n.note)::text;

-- name: pullReceipts
-- Follows `SQL.complete` in its transaction, and records the outcomes that it has written.
-- $1 subsystems, $2 keys, $3 tokens, $4 workers, $5 epochs, $6 verbs, $7 notes
with written as materialized (
    select n.*, j.state, gaia.pull_note(n.subsystem, n.key, n.worker, n.note)
    from unnest($1::text[], $2::text[], $3::int8[], $4::int8[], $5::int4[], $6::text[], $7::text[])
        as n (subsystem, key, token, worker, epoch, verb, note)
    cross join lateral (
        select state from gaia.job
        where subsystem = n.subsystem and key = n.key and token = n.token and xmin = pg_current_xact_id_if_assigned()::xid offset 0
    ) j
)
insert into gaia.pull_receipt (worker, epoch, subsystem, key, token, verb, state)
select worker, epoch, subsystem, key, token, verb, state from written
-- Tokens start again when a deleted job's key is used again.
on conflict on constraint pull_receipt_pkey do update set verb = excluded.verb, state = excluded.state, at = now();

-- name: pullSettle
-- $1 subsystems, $2 keys, $3 when they were taken, $4 whether their results are published, $5 whether they were released
select set_config('synchronous_commit', 'off', true), gaia.settle_pulled($1, $2, $3, $4, $5)::text;

-- name: pullClaims
-- All claims of live pull workers, for the leader that watches their time limits. Each moment of waiting for a person counts as a report,
-- until the job's deadline.
-- $1 term
select c.subsystem, c.key, c.token, c.worker, c.epoch,
    case when p.question is not null and coalesce(c.deadline_at > now(), true) and gaia.waits_for_person(p, c.subsystem, c.key)
        then now()::text else gaia.last_report(c.progress, c.steps, c.steps_started) end as last_report,
    coalesce((select claim_limit_ms from gaia.pull_subsystem where name = c.subsystem), 600000) as limit_ms,
    (date_part('epoch', c.deadline_at - c.claimed_at) * 1000)::int8 as deadline_ms
from gaia.worker w
cross join lateral (select * from gaia.pull_worker where worker = w.id offset 0) p
cross join lateral (select * from gaia.pull_claim where worker = w.id and epoch = w.epoch offset 0) c
where w.mode = 'remote' and w.state <> 'gone' and exists (select from gaia.leader where term = $1);

-- name: pullExpire
-- The worker's name, if the leader can end an attempt: it still leads, and no progress was reported since it looked.
-- $1 term, $2 subsystem, $3 key, $4 the last report, $5 whether the job's deadline has passed
select w.name
from gaia.job j join gaia.worker w on w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone'
where j.subsystem = $2 and j.key = $3
  and gaia.last_report(j.progress, j.steps, j.steps_started) = $4::text
  and ($5::bool or not (select gaia.waits_for_person(p, j.subsystem, j.key) from gaia.pull_worker p where worker = w.id))
  and exists (select from gaia.leader where term = $1);

-- name: pullTidy
-- Deletes receipts after an hour.
-- $1 term, $2 at most
delete from gaia.pull_receipt
where ctid = any (array(
    select ctid from gaia.pull_receipt where at < now() - interval '1 hour' and exists (select from gaia.leader where term = $1) limit $2));
