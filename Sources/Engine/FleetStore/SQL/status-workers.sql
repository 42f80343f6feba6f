-- The workers that hold a lease, then those whose lease ended in the last hour: $1 at most. Pull workers come last in both.
select id, name, host, process_id, version, state, subsystems, epoch, mode,
    -- An intake runs no jobs, and a pull worker does not report how many it runs.
    case mode when 'intake' then 0 else slots end as slots,
    case mode when 'intake' then 0 when 'push' then busy
        else (select count(*)::int4 from gaia.pull_claim c where c.worker = w.id and c.epoch = w.epoch) end as busy,
    (select l.status from gaia.live_pull_worker l where l.id = w.id) as pull_status,
    (extract(epoch from lease_until - now()) * 1000)::int8 as lease_ms,
    (extract(epoch from lease_until - renewed_at) * 1000)::int8 as lease_whole_ms,
    extract(epoch from started_at)::float8 as started, extract(epoch from renewed_at)::float8 as reported,
    extract(epoch from now())::float8 as now, load::text as load,
    -- A worker that drained ended its lease itself, at that moment.
    case when state = 'gone' and lease_until <> gone_at then extract(epoch from now() - gone_at)::float8 end as lost_seconds
from gaia.worker w
where state <> 'gone' or gone_at > now() - interval '1 hour'
order by state = 'gone', mode = 'pull', id
limit $1
