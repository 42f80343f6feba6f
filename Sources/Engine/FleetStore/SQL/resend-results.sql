-- A worker's unacknowledged messages make sure that its results are published. If both are gone, nothing shows which results are
-- missing. So this schedules the last ones of each such worker: as many as it can have had messages. Only then does it read the
-- table of jobs. Returns one row for each result.
-- $1 term, $2 the most messages that a worker can have from one queue
with dead as (
    update gaia.worker set doubted_until = '-infinity'
    where state = 'gone' and lease_until <> gone_at and renewed_at <= doubted_until
      and exists (select from gaia.leader where term = $1)
    returning id, renewed_at
), recent as materialized (
    select j.subsystem, j.key, row_number() over (partition by j.worker, j.subsystem, j.urgent order by j.finished_at desc) as position
    from gaia.job j
    where exists (select from dead) and j.ctid >= '(0,0)' and j.worker = any (array(select id from dead))
      and j.finished_at > (select renewed_at from dead where id = j.worker) - interval '2 minutes'
)
select gaia.publish_now(r.subsystem, r.key)::text
from recent r
cross join lateral (
    select from gaia.job where subsystem = r.subsystem and key = r.key and finished_at is not null for no key update skip locked
) locked
where r.position <= $2
