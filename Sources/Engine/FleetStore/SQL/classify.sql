-- Finds out why jobs were not claimed. A repeat of a job that runs or waits is parked: its reply queue becomes a waiter, and a
-- scheduled row takes the place of its delivery, which can then be acknowledged. The job's row is locked meanwhile, so either the
-- owner's completion sees the waiter, or this statement sees the completion. If the hashes differ, it may still be the same job
-- in another notation, or the old job's key may be free for this one: see compare.sql.
-- $1 worker, $2 epoch; $3… one array per column; $9 recheck after ms
with arrived as (
    select * from unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[])
        as a (subsystem, key, type, payload, reply_to, correlation_id)
), me as (
    select id from gaia.worker where id = $1 and epoch = $2 and state <> 'gone'
), seen as (
    select j.subsystem, j.key, j.type, j.state, j.attempt, j.finished_at, j.output, j.errors, j.worker, j.epoch, j.not_before,
        a.reply_to, a.correlation_id,
        case
            when j.type <> a.type
                or coalesce(j.payload_hash <> sha256(convert_to(a.payload, 'UTF8')), j.payload <> a.payload)
            then 'conflict'
            when j.state in ('succeeded', 'discarded', 'cancelled', 'indeterminate') then 'finished'
            when not exists (select from me) then 'fenced'
            -- From SQL; the dispatcher has not published it yet.
            when j.payload_hash is null then 'waiting'
            when j.state in ('scheduled', 'retrying') and j.not_before > now() then 'waiting'
            when j.state = 'running' and exists (
                select from gaia.worker w
                where w.id = j.worker and w.epoch = j.epoch and w.state <> 'gone')
            then 'running'
            else 'takeable'
        end as verdict
    from gaia.job j
    join arrived a on j.subsystem = a.subsystem and j.key = a.key
    order by j.subsystem, j.key
    for share of j
), scheduled as (
    insert into gaia.scheduled_job as g (subsystem, key, due_at, reason, worker, epoch)
    select subsystem, key, case verdict when 'running' then now() + $9 * interval '1 millisecond' else coalesce(not_before, now()) end,
        case when verdict = 'running' then 'recheck' when state = 'scheduled' then 'scheduled' else 'retry' end,
        case verdict when 'running' then worker end, case verdict when 'running' then epoch end
    from seen
    where verdict in ('running', 'waiting')
    order by subsystem, key
    on conflict (subsystem, key) do update
    -- If the job runs, an old row for a retry or a delayed job is obsolete, because the claim has added its waiters. It gets a
    -- new time, so that staged.sql, which deletes rows with the old time, leaves the recheck alone. If the job waits, this
    -- delivery may come from the scheduled row itself, published just before the database's clock went back. Then the row is all
    -- that is left of the message. Changing its time slightly keeps staged.sql from deleting it.
    set due_at = case excluded.reason when 'recheck' then excluded.due_at else g.due_at + interval '1 microsecond' end,
        reason = case excluded.reason when 'recheck' then 'recheck' else g.reason end,
        worker = case excluded.reason when 'recheck' then excluded.worker else g.worker end,
        epoch = case excluded.reason when 'recheck' then excluded.epoch else g.epoch end
    returning 1
), parked as (
    insert into gaia.waiter (subsystem, key, reply_to, correlation_id)
    select subsystem, key, reply_to, coalesce(correlation_id, key)
    from seen
    where verdict in ('running', 'waiting') and reply_to is not null
      -- gaia.scheduled_job is locked first.
      and (select count(*) from scheduled) >= 0
    order by subsystem, key, reply_to, coalesce(correlation_id, key)
    on conflict do nothing
)
select a.subsystem, a.key, coalesce(s.verdict, case when exists (select from me) then 'takeable' else 'fenced' end) as verdict,
    s.type, s.state, s.attempt, s.finished_at, s.output, ((s.errors -> -1) - array['at', 'lost'])::text as error
from arrived a
left join seen s on s.subsystem = a.subsystem and s.key = a.key
