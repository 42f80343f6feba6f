-- What workers and operators do with the roots of the fleet.

-- name: rootsReport :count
select gaia.report_roots(@worker, @reports::text::jsonb)::text as nothing;

-- name: rootsCompare :many
-- returns: RootComparison
-- null: lacks, term
-- Only the keeper gets the term and the challenges.
select name, compared.state, compared.lacks, root.is_default,
    doubt is not distinct from 'missed' as has_missed, case when is_keeper then root.term end as term,
    array(select challenge from gaia.current_proofs(root) where is_keeper order by challenge) as challenges,
    case when is_keeper then root.answered else '{}' end as answered
from gaia.compare_roots(@reports::text::jsonb) compared join gaia.root using (name),
    gaia.root_doubt(root, @reports::text::jsonb) as doubt,
    lateral (
        select exists (select from gaia.reported_proof(root, @reports::text::jsonb) where challenge = root.keeper and can_keep) as is_keeper
    ) own
order by name;

-- name: rootAnswered :count
update gaia.root set answered = @challenges::text[] where name = @root and term = @term;

-- name: resourcesReport :count
select gaia.report_resources(@worker, @resources::text::jsonb)::text as nothing;

-- name: resourcesLacking :many
select gaia.lacking_resources(@resources::text::jsonb) as name;

-- name: rootList :many
-- returns: RootRecord
select name, identity, location, unsupported, since from gaia.root order by name limit @limit;

-- name: rootWorkers :many
-- returns: RootWorkers
-- null: identity, location, problem
-- Lists the live workers of each root, grouped by what they report.
select compared.name as root, compared.state,
    compared.identity, min(compared.location) as location, min(compared.problem) as problem,
    count(*) as count, (array_agg(worker.name order by worker.name))[:10] as names
from gaia.worker, gaia.compare_roots(worker.roots) compared
where worker.state <> 'gone' and lease_until > now()
group by 1, 2, 3
order by 1, 2, min(worker.name) limit @limit;

-- name: rootSet :optional
-- Records the root that a live worker has. No row: that worker does not run, or has not read such a root.
with changed as (
    update gaia.root set identity = report.identity, location = report.location, unsupported = report.unsupported,
        is_writable = report.is_writable, since = now(),
        -- Unless the worker has a proof, its storage begins a new term.
        (keeper, term, answered) = (
            select root.keeper, root.term, root.answered from gaia.reported_proof(root, report.roots) where is_proved
            union all
            select challenge, challenge, '{}' from jsonb_to_recordset(report.roots) as own (name text, challenge text)
            where own.name = root.name and not exists (select from gaia.reported_proof(root, report.roots) where is_proved))
    from (
        select report.*, worker.roots from gaia.worker, gaia.reported_roots(worker.roots) report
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

-- name: resourcesRemoveUnused :count
delete from gaia.resource
where not exists (select from gaia.worker where state <> 'gone' and lease_until > now() and resources ? resource.name);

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
