-- What workers and operators do with the roots of the fleet.

-- name: rootsReport
-- $1 worker, $2 its reports
select gaia.report_roots($1, $2::text::jsonb)::text as nothing;

-- name: rootsCompare
-- $1 the reports of a worker
select name, compared.state, compared.lacks, root.is_default
from gaia.compare_roots($1::text::jsonb) compared join gaia.root using (name)
order by name;

-- name: rootList
-- $1 at most
select name, identity, location, unsupported, since from gaia.root order by name limit $1;

-- name: rootWorkers
-- Lists the live workers of each root, grouped by what they report.
-- $1 at most
select compared.name as root, compared.state, compared.identity, min(compared.location) as location, min(compared.problem) as problem,
    count(*) as count, (array_agg(worker.name order by worker.name))[:10] as names
from gaia.worker, gaia.compare_roots(worker.roots) compared
where worker.state <> 'gone' and lease_until > now()
group by compared.name, compared.state, compared.identity
order by compared.name, compared.state, min(worker.name) limit $1;

-- name: rootSet
-- Records the root that a live worker has. No row: that worker does not run, or has not read such a root.
-- $1 root, $2 the worker's name
with changed as (
    update gaia.root set identity = report.identity, location = report.location, unsupported = report.unsupported,
        is_writable = report.is_writable, since = now()
    from (
        select report.* from gaia.worker, gaia.reported_roots(worker.roots) report
        where worker.name = $2 and state <> 'gone' and lease_until > now() and report.name = $1 and problem is null
        order by id desc limit 1
    ) report
    where root.name = $1
    returning root.location
)
select location, pg_notify('gaia_roots', '')::text as notified from changed;

-- name: rootRemove
-- $1 root
with removed as (delete from gaia.root where name = $1 returning name)
select name, pg_notify('gaia_roots', '')::text as notified from removed;

-- name: rootsToSweep
-- Returns those of the given roots that no worker has swept for some time. It is then the caller's turn.
-- $1 roots, $2 that time in ms
update gaia.root set swept_at = now()
where name = any (array(
    select name from gaia.root
    -- A time in the future means that the clock was set back.
    where name = any ($1::text[]) and swept_at not between now() - gaia.from_ms($2::int8) and now() + gaia.from_ms($2::int8)
    for update skip locked))
returning name;

-- name: jobsEnded
-- $1 subsystems, $2 keys
select job.subsystem, job.key, job.finished_at is not null as has_ended
from unnest($1::text[], $2::text[]) as given (subsystem, key), gaia.job_by_key(given.subsystem, given.key) job;
