-- Bulk actions. The rules are in bulk.functions.sql.

-- name: bulkAdd :one
-- null: @patch, @sender
-- Adds a bulk action. If the actor has too many actions that have not started, we abandon the oldest.
with replaced as (
    update gaia.bulk_action set state = 'abandoned'
    where state in ('counting', 'ready') and id in (
        select id from gaia.bulk_action where has_rows and state in ('counting', 'ready') and actor = @actor
        order by created_at desc offset @unstarted_max::int8 - 1)
)
insert into gaia.bulk_action (verb, filter, actor, includes_cleanup, patch, sender, unread)
values (@verb, @filter::text::jsonb, @actor, @includes_cleanup, @patch, @sender, array(
    select distinct queue
    from gaia.known_subsystem known, unnest(array[known.name, case known.mode when 'fair' then 'ordered' end]) queue
    where (@verb = 'cancel' or @verb = 'run' and @filter::text::jsonb ->> 'state' in ('', 'scheduled'))
      and @filter::text::jsonb -> 'jobs' is null and queue is not null
      and split_part(@filter::text::jsonb ->> 'type', '.', 1) in ('', known.name)))
returning id, case when unread <> '{}' then pg_notify('gaia_control', '')::text end as _notified;

-- name: bulkAddTakeBack :one
-- Adds the action that takes back a cancel. As in `SQL.bulkAdd`, we abandon the actor's oldest action if too many have not started.
with replaced as (
    update gaia.bulk_action set state = 'abandoned'
    where state in ('counting', 'ready') and id in (
        select id from gaia.bulk_action where has_rows and state in ('counting', 'ready') and actor = @actor
        order by created_at desc offset @unstarted_max::int8 - 1)
)
insert into gaia.bulk_action (verb, takes_back, filter, actor)
select 'take-back', id, filter, @actor from gaia.bulk_action where id = @cancel and verb = 'cancel'
returning id;

-- name: bulkCancelled :many
-- Lists a page of the jobs whose requests a take-back would lift. @after is the last job of the previous page, as SUBSYSTEM/KEY.
select subsystem, key from gaia.cancellation
where bulk_action = (select takes_back from gaia.bulk_action where id = @id) and subsystem || '/' || key > @after::text
order by subsystem || '/' || key limit @at_most;

-- name: bulkCancelUnknownLetters :one
-- null: @types[], @runs[], @subjects[], @sent_ats[]
select gaia.cancel_unknown_letters(array(
    select jsonb_populate_record(null::gaia.dead_letter, to_jsonb(given))
    from unnest(@subsystems::text[], @keys::text[], @types::text[], @runs::text[], @subjects::text[], @sent_ats::timestamptz[])
        as given (subsystem, key, type, run, subject, at)));

-- name: bulkUnread :many
-- returns: UnreadQueue
-- Before an action counts its jobs, their messages must be moved from the queues into the ledger. This lists the queues that actions
-- still wait for. `is_passed`: all messages from before the cutoff have left the queue.
select subsystem, exists (select from gaia.queue where subsystem = unread.subsystem and passed_until >= unread.cutoff) as is_passed,
    exists (select from gaia.worker where state <> 'gone' and mode <> 'remote' and unread.subsystem = any (subsystems)) as has_workers
from (select subsystem, max(cutoff) as cutoff from gaia.unread_queue group by subsystem) unread
order by subsystem;

-- name: bulkRead :count
-- Removes from each action's `unread` the queues whose messages are now in the ledger, and notifies the workers. If queues are left, we
-- store in `reading` why the first one is not done yet.
-- @reasons: for each subsystem, a text that says why its queue is not done.
with judged as (
    -- A cutoff in the future means that the clock was set back. Then we start reading the queues again, with a new cutoff.
    select id, unread as before, cutoff > now() as restarts, array(
        select name from unnest(unread) name
        where not exists (select from gaia.queue where subsystem = name and checked_until between bulk_action.cutoff and now())
    ) as rest
    from gaia.bulk_action
    where has_rows and state = 'counting' and unread <> '{}'
), noted as (
    select *, (@reasons::text[])[array_position(@subsystems::text[], rest[1])] as waits_for from judged
)
update gaia.bulk_action
set unread = rest, reading = waits_for, cutoff = case when restarts or rest = '{}' then now() else cutoff end,
    changed_at = case when (unread, reading) is distinct from (rest, waits_for) then now() else changed_at end
from noted
where bulk_action.id = noted.id and unread <> '{}' and (restarts or (unread, reading) is distinct from (rest, waits_for))
returning case when rest <> before then pg_notify('gaia_control', '')::text end as notified;

-- name: bulkShow :optional
-- returns: BulkAction
select id, actor, created_at, changed_at, verb, state, filter, types, states, left_alone, examples, is_cut, continues, jobs,
    longer_subjects, downstream, changed, skipped, passed, failures, waves, wave, failed_job, unread, reading, search_cursor, cutoff
from gaia.bulk_action where id = @id and state <> 'abandoned';

-- name: bulkList :many
-- returns: BulkAction
-- null: filter, failed_job, reading
-- Lists the bulk actions that are running or have failed, and then the most recent ones that have ended.
select id, actor, created_at, changed_at, verb, state, filter, types, states, left_alone, examples, is_cut, continues, jobs,
    longer_subjects, downstream, changed, skipped, passed, failures, waves, wave, failed_job, unread, reading, search_cursor, cutoff
from (
    (select * from gaia.bulk_action where has_rows and state in ('running', 'failed') order by state desc, created_at desc limit @open_max)
    union all
    (select * from gaia.bulk_action where state in ('done', 'stopped') order by created_at desc limit @ended_max)
) listed;

-- name: bulkDue :many
-- returns: BulkAction
-- Lists the bulk actions that the leader must work on. The order is random, so that the limit does not always leave out the same ones.
select id, actor, created_at, changed_at, verb, state, filter, types, states, left_alone, examples, is_cut, continues, jobs,
    longer_subjects, downstream, changed, skipped, passed, failures, waves, wave, failed_job, unread, reading, search_cursor, cutoff
from gaia.bulk_action where has_rows and state in ('counting', 'running') order by random() limit @at_most;

-- name: bulkLock :count
-- Takes a lock before `SQL.bulkStart`, in the same transaction, so that two concurrent starts cannot exceed the limit of running actions.
-- The lock's number is "GAIK" in ASCII.
select pg_advisory_xact_lock(1195460939, 0)::text;

-- name: bulkStart :count
-- null: @jobs_max, @reason
-- @continues: whether a retry goes on after failures.
update gaia.bulk_action
set state = 'running', actor = @actor, jobs = least(jobs, @jobs_max::int8), continues = @continues,
    reason = coalesce(@reason::text, reason), changed_at = now()
where id = @id and state = @expected_state and (state = 'failed' or changed_at > now() - interval '1 hour')
  and (select count(*) from gaia.bulk_action where has_rows and state = 'running') < @running_max::int4;

-- name: bulkStop :count
-- Stops a bulk action. The update waits for any batch in progress, so no job changes after it returns.
update gaia.bulk_action set state = 'stopped', changed_at = now() where id = @id and state in ('running', 'failed');

-- name: bulkCount :count
-- null: @next_cursor
select gaia.bulk_count(@id, @cursor, @next_cursor, @subsystems, @keys);

-- name: bulkWave :many
-- returns: RetriedJob
-- null: retried_at, sleeps_until
-- Reads the jobs of a wave, which are given as SUBSYSTEM/KEY. A job that is no longer in the ledger has no row.
select name, job.state, now() as now, job.retried_at, wait is not null as is_waiting,
    case when wait = 'sleeping' then job.not_before end as sleeps_until,
    case when job.state = 'queued' and group_name is not null then gaia.progress_of(job.subsystem, job.key) end
        is not distinct from 'stopped' as is_group_blocked
from unnest(@wave::text[]) with ordinality member (name, number), gaia.job_named(name) job, gaia.job_order_of(job.subsystem, job.key),
    lateral (select case when job.state = 'scheduled' then gaia.wait_of(job.subsystem, job.key, job.waits_for) end offset 0) waiting (wait)
order by number;

-- name: bulkAdvance :one
-- null: @batch_size
select gaia.bulk_advance(
    the_id => @id, the_term => @term, as_of => @as_of::text::timestamptz, next_state => @state, busy_jobs => @busy,
    passed_count => @passed, failed_jobs => @failed, batch_size => @batch_size);

-- name: bulkTidy :one
select gaia.bulk_tidy(@term);
