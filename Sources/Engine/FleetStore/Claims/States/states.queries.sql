-- The statements with which workers change the state of jobs. states.functions.sql lists all transitions.
--
-- Each statement takes a batch of jobs as one array per column. It sorts them by subsystem and key, so that all statements lock jobs in the
-- same order. Most jobs need only `claimNew` and `succeed`. Keep those two small, because PostgreSQL sets up their plans for each batch.
-- Whatever they leave undone takes the general way: `claim` and `complete`.

-- name: claimNew :many
-- null: @reply_tos[], @correlation_ids[], @subjects[], @traceparents[], @headers[], @producers[], @backoffs[], @published_ats[]
-- null: @options[], waits_us[]
-- Stores and claims new jobs that nothing can stop, and skips those that are stored already. It claims nothing if any job is paused, has a
-- noted key, can name people in its payload, is for an erased person, or is in a cancelled run. An array without any value can be empty.
-- @scopes: the types and subsystems of the jobs, and '*'. @options: null for a plain job.
-- Returns one row for each type, which is cheaper than one for each job. `places` has the jobs' ctids, for `SQL.succeed`.
with claimer as materialized (
    select release, greatest(1, (select token from gaia.current_floor)) as token
    from gaia.worker
    where id = @worker and epoch = @epoch and state <> 'gone'
      and not exists (select from gaia.pause where scope = any (@scopes::text[]))
      and not exists (select from gaia.person_field where type = any (@scopes))
      -- If no key is noted, we need not hash the keys.
      and not (exists (select from gaia.noted_key) and exists (
        select from gaia.noted_key where hash = any (array(select gaia.key_hash(unnest(@subsystems::text[]), unnest(@keys::text[]))))))
      and (cardinality(@subjects::text[]) = 0 or gaia.erased_among(array(select distinct unnest(@subjects))) = '{}')
      and (cardinality(@options::text[]) = 0 or gaia.can_start_new(@options))
), claimed as (
    insert into gaia.job (
        subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, headers, producer, attempts_max, repeatable, backoff,
        is_plain, state, attempt, token, worker, epoch, release, queued_at, claimed_at, started_at, aged_from)
    select subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, headers::jsonb, producer, attempts_max,
        repeatable, backoff, options is null, 'running', 1, (select token from claimer), @worker, @epoch, (select release from claimer),
        gaia.publish_time(published_at), now(), now(), now()
    -- In `from`, each unnest would first copy its array into a table.
    from (
        select unnest(@subsystems), unnest(@keys), unnest(@types::text[]), unnest(@payloads::text[]), unnest(@reply_tos::text[]),
            unnest(@correlation_ids::text[]), unnest(@subjects), unnest(@traceparents::text[]), unnest(@headers::text[]),
            unnest(@producers::text[]), unnest(@attempts_max::int4[]), unnest(@repeatable::bool[]), unnest(@backoffs::text[]),
            unnest(@published_ats::timestamptz[]), unnest(@options)
        where exists (select from claimer)
        order by 1, 2
    ) as arrived (
        subsystem, key, type, payload, reply_to, correlation_id, subject, traceparent, headers, producer, attempts_max, repeatable, backoff,
        published_at, options)
    on conflict do nothing
    returning subsystem, key, type, ctid, queued_at
), batch as materialized (
    select subsystem, type, array_agg(key) as keys, array_agg(ctid) as places,
        array_agg(gaia.first_wait(now(), queued_at, now(), now())) as waits_us
    from claimed group by subsystem, type
), listed as (
    insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
    select cardinality(keys) = 1, now(), gaia.key_hash(subsystem, keys[1]), subsystem, type, keys from batch
)
select subsystem, keys, places, waits_us, (select token from claimer) as token from batch
where cardinality(@options) = 0
    or (select gaia.attach_claimed(@subsystems, @keys, @options, array(select subsystem || '/' || unnest(keys) from batch)));

-- name: claim :many
-- null: @options[], @producers[], @published_ats[], @lost_tokens[], deadline_ms, finished_at, error, run, headers, wait_us, revisions
-- null: undo_reason, place
-- Claims each job that is new, or that can start and need not wait in the backlog. A job that must not run, such as a cancelled one, is
-- ended and returned with its final state. A job that we cannot claim is not returned, and the worker asks `SQL.classify` why.
-- If the answer to a claim was lost, the worker claims the job again, and names the first claim in @lost_tokens. No other job that runs in
-- this epoch is claimed again. Otherwise a delayed copy of this statement could take a job away from an attempt that has started since.
select subsystem, key, attempt, attempts_max, token, gaia.to_ms(deadline_at - now()) as deadline_ms, state,
    gaia.to_ms(now() - aged_from) as age_ms, crashes, finished_at,
    case when error is not null then gaia.result_error(jsonb_build_array(error))::text end as error,
    has_steps, run, wait_us, revisions::text, undo_reason, headers::text, place
from (
    select array_agg(gaia.new_job(
            subsystem, key, type, payload, options::jsonb, 'queued', producer, queued_at => gaia.publish_time(published_at))) as jobs,
        array_agg(attempts_max) as type_attempts, array_agg(repeatable) as are_repeatable, array_agg(lost_token) as lost_tokens,
        bool_and(exists (select from gaia.job_by_key(given.subsystem, given.key))) as are_all_stored
    from (
        select unnest(@subsystems::text[]), unnest(@keys::text[]), unnest(@types::text[]), unnest(@payloads::text[]),
            unnest(@options::text[]), unnest(@producers::text[]), unnest(@attempts_max::int4[]), unnest(@repeatable::bool[]),
            unnest(@published_ats::timestamptz[]), unnest(@lost_tokens::int8[])
        order by 1, 2
    ) as given (subsystem, key, type, payload, options, producer, attempts_max, repeatable, published_at, lost_token)
    where exists (select from gaia.worker where id = @worker and epoch = @epoch and state <> 'gone')
      -- Skip paused jobs, since the worker may not know of the pause yet. A batch that repeats lost claims ignores all pauses.
      and (not (select exists (select from gaia.pause)) or cardinality(array_remove(@lost_tokens, null)) > 0
        or not exists (select from gaia.pause where scope in ('*', given.subsystem, given.type)))
) arrived, unnest(gaia.claim_arrivals(@worker, @epoch, jobs, type_attempts, are_repeatable, lost_tokens, are_all_stored));

-- name: succeed :one
-- null: @outputs[]
-- Stores the successes of plain jobs, which it finds by the ctids that their claims have returned. It returns their positions in the batch,
-- counted from 0. We skip a job whose row has moved, that is no longer plain, or whose attempt no longer owns it.
with settled as (
    update gaia.job
    set state = 'succeeded', output = attempt.output, finished_at = now()
    from (
        select unnest(@subsystems::text[]), unnest(@keys::text[]), unnest(@tokens::int8[]), unnest(@places::tid[]),
            unnest(@outputs::text[]), generate_series(0, cardinality(@keys) - 1)
        order by 1, 2
    ) attempt (subsystem, key, token, place, output, position)
    where job.ctid = attempt.place and job.is_plain and job.state = 'running' and job.worker = @worker and job.epoch = @epoch
      -- With `is true`, PostgreSQL cannot use the primary key instead of the ctid.
      and job.token = attempt.token and (job.key = attempt.key and job.subsystem = attempt.subsystem) is true
    returning attempt.position
)
select array(select position from settled) as positions, now() as finished_at;

-- name: complete :many
-- returns: CompletedJob
-- null: @outputs[], @errors[], @delays_ms[]
-- Stores the outcomes of attempts. If an attempt no longer owns its job (by worker, epoch and token), we ignore its outcome and return no
-- row for it. We also schedule the next attempts, and tell the capabilities about the jobs that are not plain.
-- @delays_ms: null for a wait in a step. @needs_started_step: the outcome applies only if an at-most-once step is unfinished. An earlier
-- statement must then have locked the job, or we could miss a step that was stored while we waited for the lock.
with outcome (subsystem, key, token, state, output, error, delay_ms, spends_attempt, worker, epoch, needs_started_step) as (
    select unnest(@subsystems::text[]), unnest(@keys::text[]), unnest(@tokens::int8[]), unnest(@states::text[]), unnest(@outputs::text[]),
        unnest(@errors::text[]), unnest(@delays_ms::int8[]), unnest(@spends_attempt::bool[]), unnest(@workers::int8[]),
        unnest(@epochs::int4[]), unnest(@needs_started_step::bool[])
    order by 1, 2
), settled as (
    update gaia.job
    set state = outcome.state,
        output = gaia.screened_output(job, outcome.output),
        progress = case when job.erased then job.progress - 'note' else job.progress end,
        errors = case when outcome.error is null and not job.erased then job.errors
            else gaia.errors_after_attempt(job, outcome.error) end,
        attempt = job.attempt - case when outcome.spends_attempt then 0 else 1 end,
        -- 'queued' means that the worker hands the job back. If this claim set aged_from, we clear it, and the next claim sets it again.
        aged_from = case when outcome.state = 'queued' then nullif(job.aged_from, job.claimed_at) else job.aged_from end,
        waits_for = case when outcome.state = 'scheduled' and outcome.delay_ms is null then 'step' end,
        not_before = case when outcome.state in ('retrying', 'scheduled')
            then coalesce(now() + gaia.from_ms(outcome.delay_ms), 'infinity') end,
        finished_at = case when outcome.state in ('succeeded', 'discarded', 'cancelled', 'indeterminate') then now() end
    from outcome
    where (job.subsystem, job.key, job.token, job.worker, job.epoch, job.state)
        = (outcome.subsystem, outcome.key, outcome.token, outcome.worker, outcome.epoch, 'running')
      and case when outcome.needs_started_step then gaia.interruption_of(job) is not null else true end
    returning job.subsystem, job.key, job.attempt, job.finished_at, job.is_plain
)
select subsystem, key, attempt, finished_at, (
    select concat(
        gaia.attempts_ended(array_agg(subsystem) filter (where not is_plain), array_agg(key) filter (where not is_plain)),
        gaia.schedule_next_attempts(
            array_agg(subsystem) filter (where finished_at is null), array_agg(key) filter (where finished_at is null)))
    from settled) as _told
from settled;
