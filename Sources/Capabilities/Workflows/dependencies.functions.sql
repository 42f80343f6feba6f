-- Workflows: jobs that wait for other jobs. See docs/how-to/workflows.md.
--
-- Such a job is 'scheduled' with waits_for = 'jobs', so no worker can claim it. The leader compares its dependencies with the ledger,
-- and makes it due when all are met. See releasing.functions.sql.
--
-- Whoever changes the dependencies of a job locks that job's row first. So nobody can add a dependency while the leader makes the job due.
-- It locks no upstream job: see watching.functions.sql.

-- Returns a job's dependencies: one row for each upstream job.
create or replace function gaia.dependencies_of(the_subsystem text, the_key text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where subsystem = the_subsystem and key = the_key offset 0 $$;

-- Returns the dependencies of `job` (SUBSYSTEM/KEY) whose upstream job, or a job further upstream, has not succeeded yet.
create or replace function gaia.pending_dependencies_of(job text) returns setof gaia.dependency
language sql stable as $$ select * from gaia.dependency where subsystem || '/' || key = job and progress <> 'done' offset 0 $$;

-- Returns the dependencies of other jobs on `job` (SUBSYSTEM/KEY).
create or replace function gaia.dependencies_on(job text) returns setof gaia.dependency
language sql stable as $$
    select * from gaia.dependency where upstream_subsystem || '/' || upstream_key = job and not is_detached offset 0
$$;

-- The dependencies that keep a job waiting now. We write `not in` on purpose: if the condition matched that of the partial index
-- dependency_open, the planner could read that whole index.
create or replace view gaia.open_dependency as
select * from gaia.dependency
where state not in ('met', 'closed')
  and (select waits_for = 'jobs' from gaia.job where job.subsystem = dependency.subsystem and job.key = dependency.key);

-- Parses a valid list of upstream jobs, such as ["api/a", {"job": "api/b", "always": true}]. If it names a job twice, a plain entry wins
-- over one with `always`. `is_mixed` is true if the list names the job both with and without on_failure.
create or replace function gaia.upstreams(after jsonb)
returns table (subsystem text, key text, always boolean, on_failure boolean, is_mixed boolean)
language sql immutable as $$
    select split_part(job, '/', 1), substr(job, strpos(job, '/') + 1), bool_and(always or on_failure), bool_and(on_failure),
        bool_or(on_failure) and not bool_and(on_failure)
    from (
        select coalesce(entry ->> 'job', entry #>> '{}') as job, coalesce(entry -> 'always' = 'true', false) as always,
            coalesce(entry -> 'on_failure' = 'true', false) as on_failure
        from jsonb_array_elements(after) entry
    ) parsed
    group by job
$$;

-- Whether any job in `subsystems` and `keys` is the job `the_key`, or waits for it, directly or through others. The chain can pass through
-- cancelled jobs, because a clean-up job also waits for the jobs upstream of a cancelled job. We search in turn downstream from `the_key`
-- and upstream from `keys`, with a growing limit on rows. So the cost depends on the smaller side, and extending a long chain is cheap.
create or replace function gaia.depends_on(subsystems text[], keys text[], the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
declare
    budget bigint := 16;
    visited bigint;
    is_found boolean;
begin
    loop
        with recursive downstream (subsystem, key) as (
            select the_subsystem, the_key
            union
            select dependency.subsystem, dependency.key
            from downstream, gaia.dependencies_on(downstream.subsystem || '/' || downstream.key) dependency
            where progress <> 'done' and plan_token is null
        ), part as materialized (select * from downstream limit budget)
        select count(*), exists (select * from part intersect select * from unnest(subsystems, keys))
        into visited, is_found from part;
        exit when is_found or visited < budget;

        with recursive upstream (subsystem, key) as (
            select * from unnest(subsystems, keys)
            union
            select upstream_subsystem, upstream_key from upstream, gaia.pending_dependencies_of(upstream.subsystem || '/' || upstream.key)
            where plan_token is null
        )
        select count(*), bool_or(subsystem = the_subsystem and key = the_key)
        into visited, is_found from (select * from upstream limit budget) part;
        exit when is_found or visited < budget;
        budget := budget * 4;
    end loop;
    return is_found;
end $$;

-- Counts the other jobs that need these jobs to succeed, directly or through a chain of dependencies. `jobs` has SUBSYSTEM/KEY names.
create or replace function gaia.count_downstream(jobs text[], at_most integer) returns bigint
language sql stable as $$
    with recursive reached (job) as (
        select unnest(jobs)
        union
        select unnest(array(
            select subsystem || '/' || key from gaia.open_dependency
            where upstream_subsystem || '/' || upstream_key = reached.job and not always))
        from reached)
    select count(*) from (select from reached offset (select count(distinct job) from unnest(jobs) job) limit at_most) downstream
$$;

-- Adds dependencies to a job that the caller has locked. Returns false, and adds none, if they would create a cycle. We cannot
-- see the rows of other open transactions, so the leader checks for cycles again later.
-- An unknown subsystem is an error. Otherwise the job would wait a week for an upstream job that can never arrive.
-- We keep one plan for each statement, because a plan for a short list looks cheaper, and PostgreSQL would make one for each job.
create or replace function gaia.add_dependencies(the_subsystem text, the_key text, after jsonb, is_by_parent boolean default false)
returns boolean
language plpgsql set plan_cache_mode = force_generic_plan set enable_seqscan = off set jit = off as $$
declare
    subsystems pg_catalog.text[];
    keys pg_catalog.text[];
    flags boolean[];
    failure_flags boolean[];
    mixed pg_catalog.text;
    unknown pg_catalog.text;
begin
    select array_agg(subsystem), array_agg(key), array_agg(always), array_agg(on_failure),
        min(subsystem || '/' || key) filter (where is_mixed)
    into subsystems, keys, flags, failure_flags, mixed from gaia.upstreams(after);
    if mixed is not null then
        raise exception '''after'' names % with and without on_failure', mixed
            using errcode = 'invalid_parameter_value', hint = 'name it once';
    end if;
    if true = any (flags) and (select group_name is not null from gaia.job_order_of(the_subsystem, the_key)) then
        raise exception 'a job that runs after a failure cannot have a group, because that failure can block the group'
            using errcode = 'invalid_parameter_value', hint = 'remove the group';
    end if;
    select subsystem into unknown from (select distinct unnest(subsystems)) named (subsystem)
    where not exists (select from gaia.known_subsystem where name = named.subsystem);
    if found then
        raise exception '''after'' names a job of the subsystem ''%'', which does not exist', unknown
            using errcode = 'invalid_parameter_value', hint = 'write SUBSYSTEM/KEY, also if the key contains a slash';
    end if;
    if gaia.depends_on(subsystems, keys, the_subsystem, the_key) then
        return false;
    end if;
    perform gaia.attach(array[the_subsystem], array[the_key]);
    insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always, on_failure, is_from_before)
    select the_subsystem, the_key, *, is_by_parent
    from unnest(subsystems, keys, flags, failure_flags) as upstream (subsystem, key, always, on_failure)
    order by upstream.subsystem, upstream.key
    on conflict do nothing;
    perform gaia.wake_dependencies(the_subsystem, the_key, subsystems, keys);
    return true;
end $$;

-- Whether a job has all the dependencies in `after`. It can have more, because a handler can add some.
--
-- A failover can lose a job and its dependencies after they were met. The job is then stored again from its queued message, without
-- dependencies. A repeat of its enqueue must still succeed, so we return true for such a job too.
create or replace function gaia.has_dependencies(the_subsystem text, the_key text, after jsonb) returns boolean
language sql stable as $$
    select not exists (
        select from gaia.upstreams(after) wanted
        where (
            select always = wanted.always and on_failure = wanted.on_failure and not is_call from gaia.dependency
            where (subsystem, key, upstream_subsystem, upstream_key) = (the_subsystem, the_key, wanted.subsystem, wanted.key)
        ) is not true)
        or not exists (select from gaia.dependency where subsystem = the_subsystem and key = the_key and not is_call and plan_token is null)
            and exists (
                select from gaia.job
                where subsystem = the_subsystem and key = the_key and queued_at < created_at and gaia.may_have_lost(queued_at))
$$;

-- Makes a job that this transaction has just stored wait for the jobs in `after`.
-- Returns false, and deletes the job, if that would create a cycle.
create or replace function gaia.make_wait(the_subsystem text, the_key text, after jsonb) returns boolean
language plpgsql as $$
begin
    -- Under release 0.1.0, a job that was deleted by hand has left its dependencies. If they are 'met', this job would never start.
    delete from gaia.dependency where subsystem = the_subsystem and key = the_key;
    if not gaia.add_dependencies(the_subsystem, the_key, after) then
        delete from gaia.job where subsystem = the_subsystem and key = the_key;
        delete from gaia.scheduled_job where subsystem = the_subsystem and key = the_key;
        return false;
    end if;
    perform gaia.hold_back(the_subsystem, the_key);
    if (select bool_and(always) from gaia.upstreams(after)) then
        insert into gaia.job_family (subsystem, key, created_at, is_cleanup)
        select subsystem, key, created_at, true from gaia.job_by_key(the_subsystem, the_key) where finished_at is null
        on conflict (key, subsystem) do update set is_cleanup = true;
    end if;
    return true;
end $$;
