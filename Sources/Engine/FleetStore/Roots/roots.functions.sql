-- Compares what workers report with gaia.root and gaia.resource.

-- The members of `gaia.worker.roots`.
create or replace function gaia.reported_roots(reports jsonb)
returns table (name text, identity text, location text, problem text, unsupported text[], is_local boolean, is_default boolean,
    is_writable boolean)
language sql immutable as $$
    select * from jsonb_to_recordset(reports)
        as report (name text, identity text, location text, problem text, unsupported text[], is_local boolean, is_default boolean,
            is_writable boolean)
$$;

-- What a worker's reports say about its proof for a root. No row if it has another identity, or no challenge.
-- - term: the term under which it has found its challenge in the root, or null.
-- - can_keep: whether it can write the challenges.
-- - is_copy: whether its storage has the mark of a copy.
create or replace function gaia.reported_proof(root gaia.root, reports jsonb)
returns table (challenge text, term text, can_keep boolean, is_copy boolean, is_proved boolean)
language sql immutable as $$
    select challenge, term, can_keep, is_copy, (term = root.term or challenge = root.keeper) is true
    from jsonb_to_recordset(reports) as report (name text, identity text, challenge text, term text, can_keep boolean, is_copy boolean)
    where name = root.name and identity = root.identity and challenge is not null
$$;

-- The same for all live workers.
create or replace function gaia.current_proofs(root gaia.root) returns table (challenge text, can_keep boolean, is_proved boolean)
language sql stable as $$
    select challenge, can_keep, is_proved from gaia.worker, gaia.reported_proof(root, worker.roots)
    where state <> 'gone' and lease_until > now()
$$;

create or replace function gaia.has_keeper(root gaia.root) returns boolean
language sql stable as $$
    select exists (select from gaia.current_proofs(root) where challenge = root.keeper and can_keep)
$$;

-- Why a worker with the right identity must not use a root, or null.
-- - 'missed': the keeper has written its challenge, but it does not see that. It has a copy, or its file system still shows a cached file.
-- - 'copy': no keeper can test it, and its storage has failed an earlier test.
-- - 'unproved': it waits for the keeper. Without a keeper, a worker that cannot become one has only the identity to go by.
create or replace function gaia.root_doubt(root gaia.root, reports jsonb) returns text
language sql stable as $$
    select case when is_proved then null
        when challenge = any (root.answered) then 'missed'
        when gaia.has_keeper(root) then 'unproved'
        when is_copy and root.term is not null then 'copy'
        when can_keep then 'unproved' end
    from gaia.reported_proof(root, reports)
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
    cross join lateral gaia.root_doubt(root, reports) as doubt
    cross join lateral (
        select case when report.name is null then 'absent'
            when report.is_local then 'local'
            when report.problem is not null then 'unreadable'
            when doubt = 'unproved' then 'unproved'
            when report.identity is distinct from root.identity or doubt is not null then 'different'
            when root.is_writable and not report.is_writable then 'read-only'
            else 'same' end as state
    ) compared
    where reports is not null
$$;

-- Asks the keeper of a root to write a challenge. If there is no keeper, it appoints a worker that has a proof. If there is none either,
-- the storage with this challenge becomes the fleet's. So the fleet accepts a root that was restored while its workers were stopped.
create or replace function gaia.ask_keeper(the_root text, the_challenge text, can_take_over boolean) returns void
language plpgsql as $$
declare
    locked gaia.root;
    chosen record;
begin
    select * into locked from gaia.root where name = the_root for update;
    select challenge, is_proved into chosen from gaia.current_proofs(locked)
    where can_keep and (is_proved or challenge = the_challenge and can_take_over)
    order by challenge is not distinct from locked.keeper desc, is_proved desc limit 1;
    if not found then
        return;
    elsif chosen.is_proved then
        update gaia.root set keeper = chosen.challenge where name = the_root and keeper is distinct from chosen.challenge;
        perform pg_notify('gaia_roots', chosen.challenge);
    else
        update gaia.root set keeper = the_challenge, term = the_challenge, answered = '{}' where name = the_root;
        perform pg_notify('gaia_roots', '');
    end if;
end $$;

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
    perform gaia.ask_keeper(name, challenge, can_take_over)
    from (
        select root.name, challenge, not is_copy or root.term is null as can_take_over from gaia.root, gaia.reported_proof(root, reports)
        where not is_proved and challenge <> all (root.answered)
        order by root.name offset 0) unproved;
end $$;

-- The resources of the fleet that a worker lacks. One named 'live/SUBSYSTEM/…' counts only while a live worker of that subsystem has it.
create or replace function gaia.lacking_resources(resources jsonb) returns setof text
language sql stable as $$
    select name from gaia.resource
    where resources is not null and resources ->> name is distinct from identity
      and (not starts_with(name, 'live/') or exists (
          select from gaia.worker
          where state = 'live' and lease_until > now() and mode <> 'intake'
            and split_part(resource.name, '/', 2) = any (subsystems) and worker.resources ? resource.name))
$$;

-- Stores the resources of a worker, and records those that are new. Its value replaces the fleet's if no other worker has that: at once
-- when it starts, and otherwise after five minutes, so that a restart of the others changes nothing.
create or replace function gaia.report_resources(the_worker bigint, reported jsonb) returns void
language plpgsql as $$
declare
    is_start boolean;
begin
    update gaia.worker set resources = reported where id = the_worker and resources is distinct from reported;
    is_start := found;
    insert into gaia.resource (name, identity)
    select key, value from jsonb_each_text(reported)
    where not exists (
        select from gaia.resource
        where name = key and (identity = value or exists (
            select from gaia.worker
            where resources ->> key = resource.identity
              and (state <> 'gone' and lease_until > now() or not is_start and renewed_at > now() - interval '5 minutes'))))
    order by key
    on conflict (name) do update set identity = excluded.identity;
    -- A resource that counts only while its worker lives can have its row already. The workers that lack it must still hear of this start.
    if found or is_start and exists (
        select from gaia.worker, jsonb_object_keys(reported) as own (name)
        where state = 'live' and starts_with(own.name, 'live/') and not resources ? own.name)
    then
        perform pg_notify('gaia_roots', '');
    end if;
end $$;

-- Whether a live worker runs jobs of this type. If a worker serves a subsystem but reports none of its types, we assume that it runs all.
-- - the_roots: the worker must also have these roots and resources.
create or replace function gaia.is_served(the_type text, the_roots text[] default '{}') returns boolean
language sql stable as $$
    select exists (
        select from gaia.worker, split_part(the_type, '.', 1) as subsystem
        where state = 'live' and lease_until > now() and mode <> 'intake' and subsystem = any (subsystems)
          and (types ? the_type or not exists (select from jsonb_object_keys(types) handled where starts_with(handled, subsystem || '.')))
          and (the_roots = '{}'
            or not exists (select from gaia.compare_roots(worker.roots) where lacks = any (the_roots))
              and not the_roots && array(select gaia.lacking_resources(worker.resources))))
$$;

-- Those of a job's roots and resources that no live worker of its type has. All of them if each is missing only from some workers.
create or replace function gaia.unserved_needs(the_type text, needs text[]) returns text[]
language sql stable as $$
    select coalesce(array_agg(need), needs) from unnest(needs) as need
    where not gaia.is_served(the_type, array[need, split_part(need, ':', 1)])
$$;
