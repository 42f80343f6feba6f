-- A marker counts when each worker of its queue has reported the messages that it holds. If a worker has ended without that, its
-- messages are in the queue again, and the marker proves nothing. Returns how many markers count now.
with judged as materialized (
    select q.subsystem, q.urgent, q.passed_at, s.*
    from gaia.queue q
    cross join lateral (
        select count(*) filter (where w.state <> 'gone') as silent, count(*) filter (where w.state = 'gone') as ended
        from gaia.worker w
        where w.mode <> 'pull' and q.subsystem = any (w.subsystems) and (w.reported_at between q.passed_at and now()) is not true
          and (w.state <> 'gone' or w.gone_at >= q.passed_at)
    ) s
    where q.passed_until > coalesce(q.checked_until, '-infinity') and q.passed_at <= now()
), decided as (
    update gaia.queue q
    set checked_until = case when j.ended = 0 then q.passed_until else q.checked_until end,
        passed_until = case when j.ended = 0 then q.passed_until end,
        marked_at = case when j.ended = 0 then q.marked_at end
    from judged j
    where (q.subsystem, q.urgent, q.passed_at) = (j.subsystem, j.urgent, j.passed_at) and j.silent = 0
    returning j.ended
)
select count(*) from decided where ended = 0
