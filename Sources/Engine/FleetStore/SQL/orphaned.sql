-- Makes parked deliveries due when the epoch that they wait for has ended. This runs in every round, not only when an epoch ends,
-- because a statement that was running at that time may have parked another one. The rows are found by the index on `worker`. The
-- sum `due_at + interval '0'` keeps the planner from using the index on time, which leads to all delayed jobs. Rows that another
-- statement has locked are left to the next round.
-- $1 term
update gaia.scheduled_job
set due_at = now()
where ctid = any (array(
    select a.ctid
    from gaia.scheduled_job a
    where a.worker is not null and a.reason = 'recheck' and a.due_at + interval '0' > now()
      and exists (select from gaia.leader where term = $1)
      and not exists (
        select from gaia.worker w
        where w.id = a.worker and w.epoch = a.epoch and w.state <> 'gone')
    for update of a skip locked))
returning 1
