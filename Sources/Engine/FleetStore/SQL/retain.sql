-- Deletes finished jobs that are older than their retention, in a part of the table. There is no index on the end of a job,
-- because it would be written with every job. So the leader scans the table, some pages at a time. Jobs that another statement
-- has locked are left to the next round, since this statement locks rows by page and not in the order of keys.
-- $1 first page, $2 page after the last, $3 hours for succeeded and cancelled jobs, $4 hours for discarded ones,
-- $5 term
with gone as (
    delete from gaia.job
    where ctid = any (array(
        select j.ctid
        from gaia.job j
        where j.ctid >= format('(%s,0)', $1::int8)::tid and j.ctid < format('(%s,0)', $2::int8)::tid
          and (j.state in ('succeeded', 'cancelled') and j.finished_at < now() - $3::int4 * interval '1 hour'
            or j.state = 'discarded' and j.finished_at < now() - $4::int4 * interval '1 hour')
          and exists (select from gaia.leader where term = $5)
          and not exists (select from gaia.scheduled_job a where a.subsystem = j.subsystem and a.key = j.key)
          -- A job that can still run needs the states and outputs of its upstream jobs.
          and not exists (
            select from gaia.dependency d
            where d.upstream_subsystem || '/' || d.upstream_key = j.subsystem || '/' || j.key
              and (select n.state from gaia.job n where n.subsystem = d.subsystem and n.key = d.key)
                not in ('succeeded', 'cancelled'))
        for update of j skip locked))
    returning subsystem, key
), cancellations as (
    -- The next job with this key must not be cancelled by an old request.
    delete from gaia.cancellation c using (select * from gone order by subsystem, key) g
    where c.subsystem = g.subsystem and c.key = g.key
), discarded as (
    delete from gaia.discarded_job d using (select * from gone order by subsystem, key) g
    where d.subsystem = g.subsystem and d.key = g.key
), dead_letters as (
    -- This job has replaced the one whose message was dead-lettered.
    delete from gaia.dead_letter m using (select * from gone order by subsystem, key) g
    where m.subsystem = g.subsystem and m.key = g.key
), dependencies as (
    delete from gaia.dependency d using gone g where d.subsystem = g.subsystem and d.key = g.key
)
select (select count(*) from gone) as removed,
    pg_relation_size('gaia.job') / current_setting('block_size')::int8 as pages
