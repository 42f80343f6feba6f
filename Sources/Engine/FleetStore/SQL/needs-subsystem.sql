-- What still needs a subsystem: a worker that serves it, a schedule, or a job that waits in the ledger.
-- $1 subsystem
select
    (select w.name from gaia.worker w where w.state <> 'gone' and w.mode <> 'intake' and $1 = any (w.subsystems)
        order by w.id limit 1) as worker,
    (select c.name from gaia.cron c where split_part(c.type, '.', 1) = $1 order by c.name limit 1) as schedule,
    coalesce(
        (select a.key from gaia.scheduled_job a where a.subsystem = $1 order by a.key limit 1),
        (select o.key from gaia.offer o where o.subsystem = $1 order by o.key limit 1),
        (select d.key from gaia.open_dependency d where d.subsystem = $1 order by d.key limit 1)) as job
