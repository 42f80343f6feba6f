-- Pull workers: their claims, and how these end.

-- name: pullShared :count
-- This transaction serves many requests, so it waits only a moment for a lock that one of them needs.
select set_config('lock_timeout', '250ms', true);

-- name: pullClaim :many
-- returns: ClaimRow
-- null: @polls[], refused_subsystem, refused_key, refusal
select the_worker as worker, the_poll as poll, the_status as status, the_kind as kind, refused_subsystem, refused_key, refusal
from gaia.claim_pulled(
    principals => @principals, scopes => @scopes, workers => @workers, epochs => @epochs, requests => @requests, polls => @polls,
    wanted => @jobs_max, choosers => @choosers::jsonb, is_singly => @is_singly);

-- name: pullJobs :many
-- null: @requests[], key_suffix, step_keys, step_key_suffix, deadline_ms, subject, group_name, traceparent, progress, run, headers
-- null: steps, undo_reason, members, types_hash
-- not null: number, subsystem, key, token, type, payload, attempt, attempts_max, created_at
-- The jobs that requests have claimed. `number` is the position of the request.
-- A worker that registers again passes no request, and gets all its jobs. But one token must not start a job twice, or an at-most-once
-- step. So claims are left out that may have ended in a lost commit, or have begun such a step. To bound the answer, we also leave out
-- claims with more than 4 MB of steps. A renewal lists all those claims, and the worker releases them.
-- @readable: what each worker can read, separated by spaces.
select number, subsystem, key, token, type, payload, attempt, attempts_max, created_at,
    coalesce((claim_limits -> subsystem)::int8, 600000) as claim_limit_ms,
    (select gaia.to_ms(deadline_at - claimed_at) from gaia.job_deadline_of(claim.subsystem, claim.key)) as deadline_ms,
    subject, (select group_name from gaia.job_order_of(claim.subsystem, claim.key)) as group_name, traceparent,
    (progress - 'at')::text as progress, (select run from gaia.job_family_of(claim.subsystem, claim.key)) as run, headers::text as headers,
    nullif(gaia.revision_suffix(revisions, ''), '') as key_suffix, nullif(gaia.revision_suffix(revisions, '/'), '') as step_key_suffix,
    case when revisions is not null then (
        select json_object_agg(name, subsystem || '/' || key || '/' || name || gaia.revision_suffix(revisions, name))::text
        from jsonb_object_keys(revisions) name where name not in ('', '/')) end as step_keys,
    case when has_steps then gaia.claimed_steps(subsystem, key, string_to_array(readable, ' ') || subsystem)::text end as steps,
    undo_reason,
    case when subsystem = any (built_in)
        then gaia.plugin_members(subsystem, key, 'claim', string_to_array(readable, ' ') || subsystem)::text end as members,
    (select encode(types_hash, 'hex') from gaia.worker where id = given.worker and types <> '{}') as types_hash
from (
    select jsonb_object_agg(name, claim_limit_ms) as claim_limits, array_agg(name) filter (where is_built_in) as built_in
    from gaia.pull_subsystem
) settings, unnest(@workers::int8[], @epochs::int4[], @requests::text[], @readable::text[])
    with ordinality as given (worker, epoch, request, readable, number), lateral (
    select * from gaia.pull_claim
    where worker = given.worker and epoch = given.epoch and coalesce(request = given.request, true)
      and (given.request is not null or not gaia.may_have_ended(token) and (
        select not has_started_step and output_bytes <= 4 << 20
        from gaia.step_summary(pull_claim.subsystem, pull_claim.key), gaia.step_totals(pull_claim.subsystem, pull_claim.key)))
    order by taken_at, priority desc, turn
) claim, lateral (
    select has_steps, undo_reason, revisions
    from gaia.step_summary(claim.subsystem, claim.key), gaia.job_revision_of(claim.subsystem, claim.key) offset 0
) attached;

-- name: pullMatch :many
-- null: wait_ms
-- For each type with jobs in an open lane: how many are ready, which waiting workers can take them, and when a limit lets more start.
-- A subsystem has one more row if it has jobs that only wait for a time. The statement locks nothing.
-- @waiting: the worker that has waited longest comes first. @kinds: gaia.worker_kind of each. @limit: the most jobs and workers of a row.
with served as materialized (
    select name, gaia.has_limits(name) as has_limits from gaia.subsystem where is_remote and chooser is null
), kinds as materialized (
    -- We read one worker of each kind, and later only workers whose kind fits a job.
    select kind, subsystems, types
    from (select kind, array_agg(id) as ids from unnest(@waiting::int8[], @kinds::int8[]) as waiting (id, kind) group by kind) grouped,
        lateral (
            select subsystems, types from unnest(ids) as one (id), gaia.live_pull_worker_by_id(one.id)
            where gaia.worker_kind(subsystems, types) = kind limit 1) example
)
select case when type is null then 1 else (
        select greatest(count(*), 1)
        from (select from gaia.backlog where subsystem collate "C" = served.name and state = 'ready' limit @limit) ready
    ) end as jobs,
    array(
        select free.id
        from (
            select id from unnest(@waiting, @kinds) as waiting (id, kind)
            where kind = any (array(select kind from kinds where served.name = any (subsystems) and coalesce(type = any (types), true)))
            offset 0
        ) fitting, lateral (select * from gaia.free_pull_worker where id = fitting.id offset 0) free
        where coalesce(wait_ms, 0) = 0
          and (jobs = 0 or not needs_idle and free.id <> all ((select gaia.reserved_workers(array(select name from served)))::int8[]))
        limit @limit) as workers,
    nullif(wait_ms, 0) as wait_ms
from served, lateral (
    select null as type, false as needs_idle, wait_ms from gaia.backlog_wait_ms(served.name, false) wait_ms where wait_ms is not null
    union all
    select open.type, not exists (
            select from gaia.lane
            where subsystem = served.name and type = open.type and not must_run_alone and head is not null and opens_at is null
              and generation = (select generation from gaia.clock_of(served.name))
            offset 0),
        gaia.ms_until(limits.opens_at)
    from gaia.open_types(served.name) as open (type), lateral (
        select max(opens_at) as opens_at from (values (null), (open.type)) as scope (type), gaia.limit_room(served.name, scope.type, null)
        where has_limits
    ) limits
    where limits.opens_at is distinct from 'infinity' and not exists (select from gaia.pause where scope in ('*', served.name, open.type))
) offer;

-- name: pullWithdraw :count
select gaia.withdraw_pulled(@worker, @epoch, @request, @subsystems, @keys, @tokens)::text;

-- name: pullSchemas :many
-- The schemas with which a worker has registered.
select encode(types_hash, 'hex') as types_hash, handler.key as type, handler.value as schema
from gaia.worker, jsonb_each_text(types) handler where id = @worker;

-- name: pullPark :count
select gaia.park_pulled(@worker, @epoch, @subsystems, @keys, @tokens, gaia.from_ms(@pause_ms::int8))::text;

-- name: pullUnclaim :many
-- returns: JobIdentity
-- Takes back the claims that a worker has not begun. A job that somebody has cancelled is left to an ordinary release, which ends it.
select freed.subsystem, freed.key
from (select worker from gaia.pull_worker where worker = @worker for no key update) locked, lateral (
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(token) as tokens
    from unnest(@subsystems::text[], @keys::text[], @tokens::int8[]) as given (subsystem, key, token)
    where not exists (select from gaia.cancellation_by_key(given.subsystem, given.key))
) unbegun, gaia.unclaim_pulled(locked.worker, @epoch, unbegun.subsystems, unbegun.keys, unbegun.tokens) freed;

-- name: pullActors :many
-- null: name
-- For each request: the worker's name, or null if the principal cannot act as that worker; and whether the epoch lives.
-- Each element of @scopes has one scope per line.
select name, coalesce(caller.epoch = given.epoch and state <> 'gone', false) as is_live
from unnest(@principals::text[], @scopes::text[], @workers::int8[], @epochs::int4[])
    with ordinality as given (principal, scopes, worker, epoch, number)
left join gaia.owned_worker(principal, worker) caller on gaia.missing_work_grant(string_to_array(scopes, chr(10)), subsystems, name) is null
order by number;

-- name: pullAttempts :many
-- null: ended_as, taken_at, type, attempt, attempts_max, backoff, repeatable, reply_to, correlation_id, subject, traceparent
-- null: age_ms, ran_ms, cancel_reason, started_step, is_waiting, wait_us, undo_reason
-- null: retrying_step, retrying_error, retrying_failures, retrying_backoff, held_name
-- One row for each claim. If the claim owns its job, the row has what is needed to decide about a retry and to publish the outcome.
-- Otherwise `ended_as` has the state that an earlier request with this verb gave the job, if there was such a request.
select coalesce(state = 'running', false) as is_owned,
    case when state = 'running' then null when state = 'succeeded' and verb = 'complete' then state else (
        select state from gaia.pull_receipt
        where (key, subsystem, token, worker, epoch, verb)
            = (given.key, given.subsystem, given.token, given.worker, given.epoch, given.verb)
    ) end as ended_as,
    (select taken_at from gaia.backlog_by_key(given.subsystem, given.key) where worker = job.worker and epoch = job.epoch) as taken_at,
    type, attempt, attempts_max,
    coalesce(job.backoff, case when verb <> 'complete' or summary.has_steps then (
        select declared.backoff from gaia.job_type declared where declared.name = job.type) end) as backoff,
    repeatable, reply_to, correlation_id, subject, traceparent,
    gaia.to_ms(now() - aged_from) as age_ms, gaia.to_ms(now() - claimed_at) as ran_ms,
    case when verb = 'release' and not repeatable then gaia.may_have_ended(given.token) else false end as may_have_run,
    case when (verb <> 'complete' or summary.has_steps) and undo_reason is null then (
        select reason from gaia.cancellation where subsystem = given.subsystem and key = given.key) end as cancel_reason,
    -- A failover may have lost all the steps of a job. It may still have to stop for them before it ends.
    coalesce(may_have_steps or case when verb <> 'complete' then gaia.may_have_ended(given.token) end, false) as has_steps,
    coalesce(case when summary.has_steps and undo_reason is null then (
        select deadline_at <= now() from gaia.job_deadline_of(given.subsystem, given.key)) end, false) as is_overdue,
    started_step, coalesce(has_started_failed, false) as has_started_failed,
    retrying_step, retrying_error, retrying_failures, retrying_backoff, held_name,
    coalesce(
        is_waiting,
        case when verb = 'suspend' and repeatable then case when gaia.may_have_ended(given.token) then false end end) as is_waiting,
    gaia.first_wait(created_at, queued_at, started_at, claimed_at) as wait_us, undo_reason
from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @workers::int8[], @epochs::int4[], @verbs::text[])
    with ordinality as given (subsystem, key, token, worker, epoch, verb, number)
left join gaia.job_by_key(given.subsystem, given.key) job on (job.token, job.worker, job.epoch) = (given.token, given.worker, given.epoch)
cross join lateral (select has_steps, may_have_steps, undo_reason from gaia.step_summary(given.subsystem, given.key) offset 0) summary
left join lateral (
    -- held_name: a lock or a permit that the claim has.
    select *, (
        select min(name) from gaia.pull_hold
        where (worker, epoch, subsystem, key, token) = (given.worker, given.epoch, given.subsystem, given.key, given.token)
          and not is_returned) as held_name
    from gaia.steps_left_open(given.subsystem, given.key, given.token) where summary.has_steps and job.state = 'running' offset 0
) left_open on true
order by number;

-- name: pullLock :count
-- Locks the jobs that an epoch runs under these tokens, for the following statements of the transaction.
select
from (
    select * from unnest(@subsystems::text[], @keys::text[], @tokens::int8[]) as given (subsystem, key, token) order by subsystem, key
) given, lateral (
    select from gaia.job
    where subsystem = given.subsystem and key = given.key and token = given.token and worker = @worker and epoch = @epoch
    for no key update
) locked;

-- name: pullProgress :many
-- null: @fractions[], @notes[], @members[], @refusals[]
-- Stores the progress of the claims that the epoch still owns, which extends them. A report without a fraction keeps the last fraction.
-- An erased job keeps no note, because it can name the person. @members and @refusals are for gaia.pass_on_report.
update gaia.job
set progress = jsonb_strip_nulls(jsonb_build_object(
    'fraction', coalesce(to_jsonb(round(fraction::numeric, 4)::float8), progress -> 'fraction', '0'),
    'note', case when not erased then coalesce(left(note, @note_length_max), progress ->> 'note') end, 'at', gaia.time_text(now()),
    'suspect', case when is_suspect then 'true' else progress -> 'suspect' end))
from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @fractions::float8[], @notes::text[], @members::text[],
        @refusals::text[], @suspects::bool[])
    as given (subsystem, key, token, fraction, note, members, refusal, is_suspect)
where job.subsystem = given.subsystem and job.key = given.key and job.token = given.token
  and worker = @worker and epoch = @epoch and state = 'running'
returning job.subsystem, job.key, (progress - 'at' - 'suspect')::text as progress,
    gaia.pass_on_report(job.subsystem, job.key, job.worker, job.token, note, members::jsonb, refusal)::text as _passed_on;

-- name: pullReceipts :count
-- null: @notes[]
-- Follows `SQL.complete` in its transaction, and records the outcomes that this transaction has written.
with written as materialized (
    select given.*, job.state, gaia.pass_on_report(subsystem, key, worker, token, note, null, null)
    from unnest(@subsystems::text[], @keys::text[], @tokens::int8[], @workers::int8[], @epochs::int4[], @verbs::text[], @notes::text[])
        as given (subsystem, key, token, worker, epoch, verb, note), lateral (
        select state from gaia.job
        where subsystem = given.subsystem and key = given.key and token = given.token and xmin = pg_current_xact_id_if_assigned()::xid
        limit 1
    ) job
)
insert into gaia.pull_receipt (worker, epoch, subsystem, key, token, verb, state)
select worker, epoch, subsystem, key, token, verb, state from written
-- A receipt can exist already, because tokens start again when a deleted job's key is used again.
on conflict on constraint pull_receipt_pkey do update set verb = excluded.verb, state = excluded.state, at = now();

-- name: pullSettle :count
select gaia.settle_pulled(@subsystems, @keys, @taken_ats, @are_published, @are_released)::text, (
    -- The sweep repairs a settlement that a crash has lost. But a plugin can write an event with it, and must not write it twice.
    select set_config('synchronous_commit', 'off', true)
    where not exists (select from gaia.pull_subsystem where name = any (@subsystems::text[]) and is_built_in));

-- name: pullClaims :many
-- null: deadline_ms
-- All claims of live pull workers, for the leader that watches their time limits. While a claim waits for a person, `last_report` changes
-- with every call, so the claim does not expire before the job's deadline.
select subsystem, key, token, worker, claim.epoch,
    case when coalesce(deadline_at > now(), true) and (subsystem, key) in (select subsystem, key from gaia.waiting_claims())
        then now()::text else gaia.last_report(progress, mark, aged_from) end as last_report,
    coalesce((select claim_limit_ms from gaia.pull_subsystem where name = claim.subsystem), 600000) as limit_ms,
    gaia.to_ms(deadline_at - claimed_at) as deadline_ms
from gaia.live_pull_worker live, gaia.pull_claims_of(live.id, live.epoch) claim, gaia.step_mark(claim.subsystem, claim.key),
    lateral (select deadline_at from gaia.job_deadline_of(claim.subsystem, claim.key)) timing
where exists (select from gaia.leader where term = @term);

-- name: pullHurry :script
-- The leader ends an expired claim in a transaction of its own. One locked job must not hold it up.
set local lock_timeout = '1ms';

-- name: pullPatientCommit :count
-- The last statement after `SQL.pullHurry`. A commit with NOTIFY waits for other such commits, which takes longer than that timeout.
select set_config('lock_timeout', '1s', true);

-- name: pullExpire :optional
-- null: @last_report
-- The worker's name, if the leader can end an attempt: it still leads, and no progress was reported since it looked.
-- `SQL.pullLock` must come first, so that no step is stored meanwhile.
select worker.name
from gaia.job join gaia.worker on worker.id = job.worker and worker.epoch = job.epoch and worker.state <> 'gone'
where subsystem = @subsystem and key = @key
  and gaia.last_report(progress, (select mark from gaia.step_mark(job.subsystem, job.key)), aged_from) = @last_report::text
  and (@is_past_deadline::bool or (subsystem, key) not in (select subsystem, key from gaia.waiting_claims()))
  and exists (select from gaia.leader where term = @term);

-- name: pullTidy :count
-- Deletes receipts after an hour, and the rows of workers that retention has deleted.
with orphans as (
    delete from gaia.pull_worker where (select id from gaia.worker where id = pull_worker.worker) is null
)
delete from gaia.pull_receipt
where ctid = any (array(
    select ctid from gaia.pull_receipt where at < now() - interval '1 hour' and exists (select from gaia.leader where term = @term)
    limit @limit));
