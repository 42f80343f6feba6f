-- How the result of a job is published, and who gets it.

-- name: readBack
-- After a commit whose answer was lost: which completions took effect? Only the owner of a claim can have ended the job.
-- $1 subsystems, $2 keys, $3 tokens, $4 workers, $5 epochs
select j.subsystem, j.key, j.state, j.attempt, j.finished_at
from gaia.job j
join unnest($1::text[], $2::text[], $3::int8[], $4::int8[], $5::int4[]) as o (subsystem, key, token, worker, epoch)
  on j.subsystem = o.subsystem and j.key = o.key and j.token = o.token and j.worker = o.worker and j.epoch = o.epoch
where j.state <> 'running';

-- name: waiters
-- The waiters of finished jobs. This runs in the completion's transaction, but with a new snapshot. So it sees every repeat that
-- was parked before. A job without waiters but with a recheck is returned too: the recheck is deleted after the
-- result was published, because it may stand in for the only delivery that is left.
-- $1 subsystems, $2 keys
with found as (
    select * from unnest($1::text[], $2::text[]) as f (subsystem, key)
)
select w.subsystem, w.key, w.reply_to, w.correlation_id
from gaia.waiter w
join found f on w.subsystem = f.subsystem and w.key = f.key
union all
select g.subsystem, g.key, null, ''
from gaia.scheduled_job g
join found f on g.subsystem = f.subsystem and g.key = f.key
where g.reason = 'recheck'
  and not exists (select from gaia.waiter w where w.subsystem = g.subsystem and w.key = g.key);

-- name: answered
-- The broker has confirmed the results for these waiters. Deletes the waiters and the rechecks of their jobs. It waits for no lock, so
-- it needs no order. A locked waiter is being deleted, and a locked recheck at worst repeats the result. It must not lock the jobs
-- `for key share`: see "The order of locks" in docs/architecture.md.
-- $1 subsystems, $2 keys, $3 reply-to, $4 correlation ids
with answered as materialized (
    select * from unnest($1::text[], $2::text[], $3::text[], $4::text[]) as a (subsystem, key, reply_to, correlation_id)
), rechecks as (
    delete from gaia.scheduled_job
    where ctid = any (array(
        select g.ctid from answered a
        cross join lateral (
            select ctid from gaia.scheduled_job where subsystem = a.subsystem and key = a.key and reason = 'recheck'
            for update skip locked) g))
)
delete from gaia.waiter
where ctid = any (array(
    select w.ctid from answered a
    cross join lateral (
        select ctid from gaia.waiter
        where subsystem = a.subsystem and key = a.key and reply_to = a.reply_to and correlation_id = a.correlation_id
        for update skip locked) w));

-- name: wait
-- Adds a waiter for the end of a job. The job's row is locked meanwhile, so either the job's completion sees the waiter, or this
-- statement sees the completion. No row: there is no such job.
-- $1 subsystem, $2 key, $3 reply-to, $4 correlation id
with seen as (
    select j.state from gaia.job j where j.subsystem = $1 and j.key = $2 for share of j
), noted as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select $1, $2, $3, $4
    where not exists (
        select from seen where state in ('succeeded', 'discarded', 'cancelled', 'indeterminate'))
    on conflict do nothing
)
select state from seen;

-- name: unwait
-- $1 subsystem, $2 key, $3 reply-to, $4 correlation id
delete from gaia.waiter where subsystem = $1 and key = $2 and reply_to = $3 and correlation_id = $4;

-- name: publishResults
-- A worker that was cut off returned these messages, and its requests may have ended their jobs. The next worker would publish the
-- results, but the broker can lose the messages first.
-- $1 subsystems, $2 keys
select gaia.publish_now(n.subsystem, n.key)::text
from (select * from unnest($1::text[], $2::text[]) as n (subsystem, key) order by subsystem, key) n
cross join lateral (
    select from gaia.job j where j.subsystem = n.subsystem and j.key = n.key and j.finished_at is not null for no key update
) finished;

-- name: resultsDue
-- Jobs that have ended and whose stored result must be published, oldest first, each with everybody who waits for it. A row that an
-- open transaction holds is skipped, because `SQL.resultsPublished` could not delete it. A row without a job has no type.
-- $1 term, $2 at most
with due as materialized (
    select subsystem, key, due_at
    from gaia.scheduled_job s
    where reason = 'answer' and due_at <= now() and exists (select from gaia.leader where term = $1)
      -- A row that has changed since the start of this statement would get the job's old result.
      and due_at + interval '0' = (select v.due_at from gaia.scheduled_job v where v.subsystem = s.subsystem and v.key = s.key)
    order by due_at
    limit $2
    for share skip locked
)
select a.subsystem, a.key, a.due_at, j.type, j.state, j.attempt, j.finished_at, j.output,
    ((j.errors -> -1) - array['at', 'lost'])::text as error, j.correlation_id, j.subject, j.traceparent,
    (extract(epoch from now() - j.finished_at) * 1000)::int8 as age_ms,
    -- Also a taken row: its worker may be settling it right now, without having seen the end of the job.
    exists (select from gaia.backlog b where b.key = a.key and b.subsystem = a.subsystem offset 0) as is_in_backlog,
    coalesce(w.queues, '{}') as reply_queues, coalesce(w.ids, '{}') as reply_ids
from due a
left join lateral (
    select * from gaia.job where subsystem = a.subsystem and key = a.key and finished_at is not null offset 0
) j on true
cross join lateral (
    select array_agg(reply_to) as queues, array_agg(correlation_id) as ids
    from (
        select j.reply_to, coalesce(j.correlation_id, a.key) as correlation_id where j.reply_to is not null
        union
        select reply_to, correlation_id from gaia.waiter where subsystem = a.subsystem and key = a.key
    ) everybody
) w
order by a.due_at;

-- name: resultsPublished
-- Ends a round of `SQL.resultsDue`. A result that the broker has confirmed has no pause: its scheduled row and the waiters that got it
-- are deleted. The others are due again after their pause. A row with a new time stays as it is, because the job was retried.
-- This statement waits for no lock, so it needs no order.
-- $1 term; $2 subsystems, $3 keys, $4 due times, $5 pauses in ms
-- One element for each reply: $6 subsystems, $7 keys, $8 reply-to, $9 correlation ids
with unchanged as materialized (
    select p.*, exists (
        select from gaia.job j where j.subsystem = p.subsystem and j.key = p.key and j.finished_at is null offset 0) as is_open
    from unnest($2::text[], $3::text[], $4::timestamptz[], $5::int8[]) as p (subsystem, key, due_at, pause_ms)
    cross join lateral (
        select from gaia.scheduled_job
        where subsystem = p.subsystem and key = p.key and due_at + interval '0' = p.due_at and reason || '' = 'answer'
        for update skip locked
    ) a
    where exists (select from gaia.leader where term = $1)
), kept as (
    -- A job that has not ended has no result, so it is published as a job. Somebody has changed it by hand.
    update gaia.scheduled_job a
    set due_at = now() + coalesce(u.pause_ms, 0) * interval '1 millisecond',
        reason = case when u.is_open then 'scheduled' else 'answer' end
    from unchanged u
    where a.subsystem = u.subsystem and a.key = u.key and (u.is_open or u.pause_ms is not null)
), done as (
    delete from gaia.scheduled_job a using unchanged u
    where a.subsystem = u.subsystem and a.key = u.key and not u.is_open and u.pause_ms is null
    returning a.subsystem, a.key
), waiters as (
    delete from gaia.waiter
    where ctid = any (array(
        select w.ctid from unnest($6::text[], $7::text[], $8::text[], $9::text[]) as a (subsystem, key, reply_to, correlation_id)
        cross join lateral (
            select ctid from gaia.waiter
            where subsystem = a.subsystem and key = a.key and reply_to = a.reply_to and correlation_id = a.correlation_id
              and (a.subsystem, a.key) in (select * from done)
            for update skip locked) w))
)
select count(*) as done from done;
