-- Bulk actions. The rules are in bulk.functions.sql.

-- name: bulkAdd
-- Adds an action. If the actor has too many actions that have not started, the oldest of them is abandoned.
-- $1 verb, $2 filter, $3 actor, $4 with clean-up jobs, $5 the limit of such actions, $6 patch or null
with replaced as (
    update gaia.bulk_action set state = 'abandoned'
    where state in ('counting', 'ready') and id in (
        select id from gaia.bulk_action where has_rows and state in ('counting', 'ready') and actor = $3
        order by created_at desc offset $5::int8 - 1)
)
insert into gaia.bulk_action (verb, filter, actor, includes_cleanup, patch, unread)
values ($1, $2::text::jsonb, $3, $4, $6, array(
    select distinct queue
    from gaia.known_subsystem known, unnest(array[known.name, case known.mode when 'fair' then 'ordered' end]) queue
    where $1 = 'cancel' and queue is not null and split_part($2::text::jsonb ->> 'type', '.', 1) in ('', known.name)))
returning id, case when unread <> '{}' then pg_notify('gaia_control', '')::text end as notified;

-- name: bulkUnread
-- Before a cancel counts its jobs, their messages must be moved from the queues into the ledger. This lists the queues that actions
-- still wait for. `is_passed`: all messages from before the cutoff have left the queue.
select subsystem, exists (select from gaia.queue where subsystem = unread.subsystem and passed_until >= unread.cutoff) as is_passed,
    exists (select from gaia.worker where state <> 'gone' and mode <> 'remote' and unread.subsystem = any (subsystems)) as has_workers
from (select subsystem, max(cutoff) as cutoff from gaia.unread_queue group by subsystem) unread
order by subsystem;

-- name: bulkRead
-- Removes the queues that have been read from each action's `unread`, and tells the workers. If queues are left, `reading` says what the
-- first of them waits for.
-- $1 subsystems, $2 what each waits for
with judged as (
    -- If the clock was set back, the reading starts again.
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

-- name: bulkCount
-- $1 id, $2 the cursor from which the search went on, $3 its next cursor or null, $4 subsystems, $5 keys
select gaia.bulk_count($1, $2, $3, $4, $5)::text;

-- name: bulkShow
-- $1 id
select * from gaia.bulk_action where id = $1 and state <> 'abandoned';

-- name: bulkList
-- The actions that run or have failed, then the latest that have ended.
-- $1 at most this many that run or have failed, $2 at most this many that have ended
(select * from gaia.bulk_action where has_rows and state in ('running', 'failed') order by state desc, created_at desc limit $1)
union all
(select * from gaia.bulk_action where state in ('done', 'stopped') order by created_at desc limit $2);

-- name: bulkDue
-- The actions that the leader must work on. The order is random, so that each gets its turn.
-- $1 at most
select * from gaia.bulk_action where has_rows and state in ('counting', 'running') order by random() limit $1;

-- name: bulkLock
-- Runs before `SQL.bulkStart` in the same transaction, so that two starts cannot exceed the limit of running actions together.
-- The bytes of the lock class spell "GAIK".
select pg_advisory_xact_lock(1195460939, 0)::text;

-- name: bulkStart
-- $1 id, $2 the state that it must have, $3 actor, $4 the most jobs or null, $5 whether it goes on past failures, $6 reason or null,
-- $7 the limit of running actions
update gaia.bulk_action
set state = 'running', actor = $3, jobs = least(jobs, $4::int8), continues = $5, reason = coalesce($6::text, reason), changed_at = now()
where id = $1 and state = $2 and (state = 'failed' or changed_at > now() - interval '1 hour')
  and (select count(*) from gaia.bulk_action where has_rows and state = 'running') < $7::int8;

-- name: bulkStop
-- If a batch is under way, this update waits for it. So the action changes no job after it has stopped.
-- $1 id
update gaia.bulk_action set state = 'stopped', changed_at = now() where id = $1 and state in ('running', 'failed');

-- name: bulkAdvance
-- $1 id, $2 term
select gaia.bulk_advance($1, $2);

-- name: bulkTidy
-- $1 term
select gaia.bulk_tidy($1);
