-- Bulk actions. The rules are in bulk.functions.sql.

-- name: bulkAdd
-- Adds a bulk action. If the actor has too many actions that have not started, we abandon the oldest.
-- $1 verb, $2 filter, $3 actor, $4 whether to include clean-up jobs, $5 the most unstarted actions per actor, $6 patch or null,
-- $7 the patch's sender
with replaced as (
    update gaia.bulk_action set state = 'abandoned'
    where state in ('counting', 'ready') and id in (
        select id from gaia.bulk_action where has_rows and state in ('counting', 'ready') and actor = $3
        order by created_at desc offset $5::int8 - 1)
)
insert into gaia.bulk_action (verb, filter, actor, includes_cleanup, patch, sender, unread)
values ($1, $2::text::jsonb, $3, $4, $6, $7, array(
    select distinct queue
    from gaia.known_subsystem known, unnest(array[known.name, case known.mode when 'fair' then 'ordered' end]) queue
    where ($1 = 'cancel' or $1 = 'run' and $2::text::jsonb ->> 'state' in ('', 'scheduled'))
      and $2::text::jsonb -> 'jobs' is null and queue is not null
      and split_part($2::text::jsonb ->> 'type', '.', 1) in ('', known.name)))
returning id, case when unread <> '{}' then pg_notify('gaia_control', '')::text end as notified;

-- name: bulkUnread
-- Before an action counts its jobs, their messages must be moved from the queues into the ledger. This lists the queues that actions
-- still wait for. `is_passed`: all messages from before the cutoff have left the queue.
select subsystem, exists (select from gaia.queue where subsystem = unread.subsystem and passed_until >= unread.cutoff) as is_passed,
    exists (select from gaia.worker where state <> 'gone' and mode <> 'remote' and unread.subsystem = any (subsystems)) as has_workers
from (select subsystem, max(cutoff) as cutoff from gaia.unread_queue group by subsystem) unread
order by subsystem;

-- name: bulkRead
-- Removes from each action's `unread` the queues whose messages are now in the ledger, and notifies the workers. If queues are left, we
-- store in `reading` why the first one is not done yet.
-- $1 subsystems, $2 for each, a text that says why its queue is not done
with judged as (
    -- A cutoff in the future means that the clock was set back. Then we start reading the queues again, with a new cutoff.
    select id, unread as before, cutoff > now() as restarts, array(
        select name from unnest(unread) name
        where not exists (select from gaia.queue where subsystem = name and checked_until between bulk_action.cutoff and now())
    ) as rest
    from gaia.bulk_action
    where has_rows and state = 'counting' and unread <> '{}'
), noted as (
    select *, ($2::text[])[array_position($1::text[], rest[1])] as waits_for from judged
)
update gaia.bulk_action
set unread = rest, reading = waits_for, cutoff = case when restarts or rest = '{}' then now() else cutoff end,
    changed_at = case when (unread, reading) is distinct from (rest, waits_for) then now() else changed_at end
from noted
where bulk_action.id = noted.id and unread <> '{}' and (restarts or (unread, reading) is distinct from (rest, waits_for))
returning case when rest <> before then pg_notify('gaia_control', '')::text end as notified;

-- name: bulkShow
-- $1 id
select * from gaia.bulk_action where id = $1 and state <> 'abandoned';

-- name: bulkList
-- Lists the bulk actions that are running or have failed, and then the most recent ones that have ended.
-- $1 at most this many that run or have failed, $2 at most this many that have ended
(select * from gaia.bulk_action where has_rows and state in ('running', 'failed') order by state desc, created_at desc limit $1)
union all
(select * from gaia.bulk_action where state in ('done', 'stopped') order by created_at desc limit $2);

-- name: bulkDue
-- Lists the bulk actions that the leader must work on. The order is random, so that the limit does not always leave out the same ones.
-- $1 at most
select * from gaia.bulk_action where has_rows and state in ('counting', 'running') order by random() limit $1;

-- name: bulkLock
-- Takes a lock before `SQL.bulkStart`, in the same transaction, so that two concurrent starts cannot exceed the limit of running actions.
-- The lock's number is "GAIK" in ASCII.
select pg_advisory_xact_lock(1195460939, 0)::text;

-- name: bulkStart
-- $1 id, $2 the expected state, $3 actor, $4 a limit on its jobs or null, $5 whether to continue after failures, $6 reason or null,
-- $7 the limit of running actions
update gaia.bulk_action
set state = 'running', actor = $3, jobs = least(jobs, $4::int8), continues = $5, reason = coalesce($6::text, reason), changed_at = now()
where id = $1 and state = $2 and (state = 'failed' or changed_at > now() - interval '1 hour')
  and (select count(*) from gaia.bulk_action where has_rows and state = 'running') < $7::int8;

-- name: bulkStop
-- Stops a bulk action. The update waits for any batch in progress, so no job changes after it returns.
-- $1 id
update gaia.bulk_action set state = 'stopped', changed_at = now() where id = $1 and state in ('running', 'failed');
