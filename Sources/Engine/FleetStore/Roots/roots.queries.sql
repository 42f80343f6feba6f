-- What workers and operators do with the roots of the fleet.

-- name: rootsReport :count
select gaia.report_roots(@worker, @reports::text::jsonb)::text as nothing;

-- name: rootsCompare :many
-- returns: RootComparison
-- null: lacks
select name, compared.state, compared.lacks, root.is_default
from gaia.compare_roots(@reports::text::jsonb) compared join gaia.root using (name)
order by name;

-- name: rootList :many
-- returns: RootRecord
select name, identity, location, unsupported, since from gaia.root order by name limit @limit;

-- name: rootWorkers :many
-- returns: RootWorkers
-- null: identity, location, problem
-- Lists the live workers of each root, grouped by what they report.
select compared.name as root, compared.state, compared.identity, min(compared.location) as location, min(compared.problem) as problem,
    count(*) as count, (array_agg(worker.name order by worker.name))[:10] as names
from gaia.worker, gaia.compare_roots(worker.roots) compared
where worker.state <> 'gone' and lease_until > now()
group by compared.name, compared.state, compared.identity
order by compared.name, compared.state, min(worker.name) limit @limit;

-- name: rootSet :optional
-- Records the root that a live worker has. No row: that worker does not run, or has not read such a root.
with changed as (
    update gaia.root set identity = report.identity, location = report.location, unsupported = report.unsupported,
        is_writable = report.is_writable, since = now()
    from (
        select report.* from gaia.worker, gaia.reported_roots(worker.roots) report
        where worker.name = @worker_name and state <> 'gone' and lease_until > now() and report.name = @root and problem is null
        order by id desc limit 1
    ) report
    where root.name = @root
    returning root.location
)
select location, pg_notify('gaia_roots', '')::text as _notified from changed;

-- name: rootRemove :count
with removed as (delete from gaia.root where name = @root returning name)
select name, pg_notify('gaia_roots', '')::text as notified from removed;

-- name: rootsToSweep :many
-- Returns those of the given roots that no worker has swept for some time. It is then the caller's turn.
update gaia.root set swept_at = now()
where name = any (array(
    select name from gaia.root
    -- A time in the future means that the clock was set back.
    where name = any (@roots::text[])
      and swept_at not between now() - gaia.from_ms(@interval_ms::int8) and now() + gaia.from_ms(@interval_ms::int8)
    for update skip locked))
returning name;

-- name: jobsEnded :many
select job.subsystem, job.key, job.finished_at is not null as has_ended
from unnest(@subsystems::text[], @keys::text[]) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job;
