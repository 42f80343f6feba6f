-- Bulk actions. The rules are in bulk.functions.sql.

-- name: bulkAdd
-- If the actor has too many actions that have not started, it replaces the oldest.
-- $1 verb, $2 filter, $3 actor, $4 with clean-up jobs, $5 the most such actions, $6 patch or null
with replaced as (
    update gaia.bulk_action set state = 'abandoned'
    where state in ('counting', 'ready') and id in (
        select id from gaia.bulk_action where has_rows and state in ('counting', 'ready') and actor = $3
        order by created_at desc offset $5::int8 - 1)
)
insert into gaia.bulk_action (verb, filter, actor, includes_cleanup, patch, unread)
values ($1, $2::text::jsonb, $3, $4, $6, array(
    select distinct queue
    from gaia.known_subsystem s, unnest(array[s.name, case s.mode when 'fair' then 'ordered' end]) queue
    where $1 = 'cancel' and queue is not null and split_part($2::text::jsonb ->> 'type', '.', 1) in ('', s.name)))
returning id, case when unread <> '{}' then pg_notify('gaia_control', '')::text end as notified;

-- name: bulkUnread
-- The queues that actions wait for. `is_passed`: all messages that they need have left the queue.
select subsystem, exists (select from gaia.queue q where q.subsystem = u.subsystem and q.passed_until >= u.cutoff) as is_passed,
    exists (select from gaia.worker w where w.state <> 'gone' and w.mode <> 'remote' and u.subsystem = any (w.subsystems)) as has_workers
from (select subsystem, max(cutoff) as cutoff from gaia.unread_queue group by subsystem) u
order by subsystem;

-- name: bulkRead
-- Removes the queues that are read from their actions, and tells the workers. An action shows what its first other queue waits for.
-- $1 subsystems, $2 what each waits for, $3 subsystems whose messages can come back, so that no marker counts yet
with judged as (
    select id, unread as before, unread && $3::text[] or cutoff > now() as restarts, array(
        select s from unnest(unread) s
        where s = any ($3::text[]) or not exists (select from gaia.queue where subsystem = s and checked_until between a.cutoff and now())
    ) as rest
    from gaia.bulk_action a
    where has_rows and state = 'counting' and unread <> '{}'
), noted as (
    select *, ($2::text[])[array_position($1::text[], rest[1])] as waits_for from judged
)
update gaia.bulk_action a
set unread = n.rest, reading = n.waits_for, cutoff = case when n.restarts or n.rest = '{}' then now() else a.cutoff end,
    changed_at = case when (a.unread, a.reading) is distinct from (n.rest, n.waits_for) then now() else a.changed_at end
from noted n
where a.id = n.id and a.unread <> '{}' and (n.restarts or (a.unread, a.reading) is distinct from (n.rest, n.waits_for))
returning case when n.rest <> n.before then pg_notify('gaia_control', '')::text end as notified;

-- name: bulkCount
-- $1 id, $2 the cursor from which the search went on, $3 its next cursor or null, $4 subsystems, $5 keys
select gaia.bulk_count($1, $2, $3, $4, $5)::text;

-- name: bulkShow
-- $1 id
select * from gaia.bulk_action where id = $1 and state <> 'abandoned';

-- name: bulkList
-- The actions that run or have failed, then the latest that have ended.
-- $1 the most of the former, $2 the most of the latter
(select * from gaia.bulk_action where has_rows and state in ('running', 'failed')
    order by state desc, created_at desc limit $1)
union all
(select * from gaia.bulk_action where state in ('done', 'stopped') order by created_at desc limit $2);

-- name: bulkDue
-- In random order, so that each gets its turn.
-- $1 at most
select * from gaia.bulk_action where has_rows and state in ('counting', 'running') order by random() limit $1;

-- name: bulkLock
-- Precedes `SQL.bulkStart` in its transaction, so that the limit is exact. The bytes of the lock class spell "GAIK".
select pg_advisory_xact_lock(1195460939, 0)::text;

-- name: bulkStart
-- $1 id, $2 the state that it must have, $3 actor, $4 the most jobs or null, $5 past failures, $6 reason or null, $7 the most that run
update gaia.bulk_action
set state = 'running', actor = $3, jobs = least(jobs, $4::int8), continues = $5, reason = coalesce($6::text, reason), changed_at = now()
where id = $1 and state = $2 and (state = 'failed' or changed_at > now() - interval '1 hour')
  and (select count(*) from gaia.bulk_action where has_rows and state = 'running') < $7::int8;

-- name: bulkStop
-- It waits for a batch that is under way, so no job is changed after it.
-- $1 id
update gaia.bulk_action set state = 'stopped', changed_at = now()
where id = $1 and state in ('running', 'failed');

-- name: bulkAdvance
-- $1 id, $2 term
select gaia.bulk_advance($1, $2);

-- name: bulkTidy
-- $1 term
select gaia.bulk_tidy($1);
