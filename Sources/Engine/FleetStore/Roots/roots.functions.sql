-- Compares the roots that workers report with those in gaia.root.

-- The members of `gaia.worker.roots`.
create or replace function gaia.reported_roots(reports jsonb)
returns table (name text, identity text, location text, problem text, unsupported text[], is_local boolean, is_default boolean,
    is_writable boolean)
language sql immutable as $$
    select * from jsonb_to_recordset(reports)
        as report (name text, identity text, location text, problem text, unsupported text[], is_local boolean, is_default boolean,
            is_writable boolean)
$$;

-- For each root of the fleet, whether a worker with these reports can run its jobs. A worker without reports opens no roots, so it lacks none.
-- - lacks: null, or the root's name, or 'NAME:rw' if it cannot run the jobs that write there. See gaia.backlog.roots.
create or replace function gaia.compare_roots(reports jsonb)
returns table (name text, state text, lacks text, identity text, location text, problem text)
language sql stable as $$
    select root.name, compared.state,
        case when compared.state = 'read-only' then root.name || ':rw' when compared.state not in ('same', 'local') then root.name end,
        report.identity, report.location, report.problem
    from gaia.root
    left join gaia.reported_roots(reports) report on report.name = root.name
    cross join lateral (
        select case when report.name is null then 'absent'
            when report.is_local then 'local'
            when report.problem is not null then 'unreadable'
            when report.identity is distinct from root.identity then 'different'
            when root.is_writable and not report.is_writable then 'read-only'
            else 'same' end as state
    ) compared
    where reports is not null
$$;

-- Stores what a worker has found in its roots, and records those that are new. If two workers start at once, the first insert wins. It
-- writes nothing unless something has changed.
create or replace function gaia.report_roots(the_worker bigint, reports jsonb) returns void
language plpgsql as $$
declare
    is_changed boolean;
begin
    insert into gaia.root (name, identity, location, unsupported, is_default, is_writable)
    select name, identity, location, unsupported, is_default, is_writable from gaia.reported_roots(reports) report
    where not exists (
        select from gaia.root
        where name = report.name and (identity is not null or report.identity is null) and (is_default or not report.is_default))
    order by name
    on conflict (name) do update
    set is_default = root.is_default or excluded.is_default, (identity, location, unsupported, since) = (
        select excluded.identity, excluded.location, excluded.unsupported, now() where root.identity is null and excluded.identity is not null
        union all
        select root.identity, root.location, root.unsupported, root.since where root.identity is not null or excluded.identity is null);
    is_changed := found;
    update gaia.root set is_writable = true from gaia.reported_roots(reports) report
    where root.name = report.name and root.identity = report.identity and report.is_writable and not root.is_writable;
    if is_changed or found then
        -- Workers that lack the new root must stop taking its jobs now.
        perform pg_notify('gaia_roots', '');
    end if;
    update gaia.worker set roots = reports where id = the_worker and roots is distinct from reports;
end $$;

-- Whether a live worker runs jobs of this type. If a worker serves a subsystem but reports none of its types, we assume that it runs all.
-- - the_roots: the worker must also have these roots.
create or replace function gaia.is_served(the_type text, the_roots text[] default '{}') returns boolean
language sql stable as $$
    select exists (
        select from gaia.worker, split_part(the_type, '.', 1) as subsystem
        where state = 'live' and lease_until > now() and mode <> 'intake' and subsystem = any (subsystems)
          and (types ? the_type or not exists (select from jsonb_object_keys(types) handled where starts_with(handled, subsystem || '.')))
          and (the_roots = '{}'
            or not exists (select from gaia.compare_roots(worker.roots) where lacks = any (the_roots))))
$$;
