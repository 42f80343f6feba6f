-- What the run and the upstream jobs of a job must be like when it is enqueued.

-- Whether `run` is a valid name for a run. `Job.flaw(inRun:)` in Swift has the same rule.
create or replace function gaia.is_run_name(run text) returns boolean
language sql immutable as $$ select (octet_length(run) between 1 and 200 and run !~ '[\x01-\x1f\x7f]') is true $$;

-- Raises an error unless `run` is a valid name for a run.
create or replace function gaia.check_run(run text) returns void
language plpgsql immutable as $$
begin
    if not gaia.is_run_name(run) then
        raise exception 'the name of a run must be 1 to 200 bytes of printable text; hash a longer one'
            using errcode = 'invalid_parameter_value';
    end if;
end $$;

-- Raises an error unless a job with these options can be part of the run that they name. Returns the options.
create or replace function gaia.checked_run_option(options jsonb) returns jsonb
language plpgsql immutable as $$
declare
    run constant pg_catalog.text := options ->> 'run';
begin
    if not gaia.is_run_name(run) then
        perform gaia.check_run(run);
    end if;
    if options ? 'debounce_ms' then
        raise exception 'a debounced job cannot be part of a run, because a job of another run can replace it; remove one of the two'
            using errcode = 'invalid_parameter_value';
    end if;
    return options;
end $$;

-- Raises an error unless `after` is a list of jobs that the caller may wait for. Returns that list, which is empty for null.
create or replace function gaia.checked_upstreams(after jsonb) returns jsonb
language plpgsql as $$
declare
    flawed pg_catalog.jsonb;
begin
    if coalesce(after, 'null') in ('null', '[]') then
        return '[]';
    end if;
    if jsonb_typeof(after) <> 'array' then
        raise exception '''after'' must be a JSON list, such as ["api/a"]' using errcode = 'invalid_parameter_value';
    end if;
    if jsonb_array_length(after) > 100000 then
        raise exception '''after'' can name at most 100000 jobs' using errcode = 'invalid_parameter_value',
            hint = 'let several jobs wait for a part each, and wait for those';
    end if;
    select entry into flawed
    from jsonb_array_elements(after) entry, lateral (select coalesce(entry ->> 'job', entry #>> '{}') as job) named
    where (job ~ '^[a-z][a-z0-9_-]*/[^\x01-\x1f\x7f]+$' and job !~ '^ordered/' and strpos(job, '/') <= 41
        and octet_length(job) - strpos(job, '/') <= 200
        and case jsonb_typeof(entry) when 'object'
            then entry - 'job' - 'always' - 'on_failure' = '{}' and coalesce(entry -> 'always', 'null') in ('true', 'false', 'null')
                and coalesce(entry -> 'on_failure', 'null') in ('true', 'false', 'null')
                and not entry @> '{"always": true, "on_failure": true}'
            else true end
    ) is not true
    limit 1;
    if found then
        raise exception '% in ''after'' does not name a job', left(flawed::text, 300) using errcode = 'invalid_parameter_value',
            hint = 'write "SUBSYSTEM/KEY", or {"job": "SUBSYSTEM/KEY"} with either "always": true or "on_failure": true';
    end if;
    if gaia.needs_grants(gaia.caller()) then
        -- The handler gets the outputs of these jobs.
        perform gaia.require_grant('read', subsystem) from (select distinct subsystem from gaia.upstreams(after) order by 1) upstream;
    end if;
    return after;
end $$;

-- Makes a job that was just enqueued with this `answer` wait for the jobs in `after`. A repeat must wait for them already.
create or replace function gaia.apply_upstreams(the_subsystem text, key text, after jsonb, is_debounced boolean, answer text) returns void
language plpgsql as $$
begin
    if is_debounced then
        raise exception 'a debounced job cannot wait for other jobs, because a job that does not wait can replace it'
            using errcode = 'invalid_parameter_value', hint = 'remove ''after'' or the debounce';
    elsif answer = 'scheduled' then
        if not gaia.make_wait(the_subsystem, key, after) then
            raise exception '%/% would wait for itself', the_subsystem, key using errcode = 'invalid_parameter_value',
                hint = 'remove the cycle from ''after''';
        end if;
    elsif not gaia.has_dependencies(the_subsystem, key, after) then
        raise exception 'the key ''%'' belongs to a job of the subsystem % that does not wait for these jobs', key, the_subsystem
            using errcode = 'unique_violation', hint = 'if this is meant to be another job, use a new key';
    end if;
end $$;

-- Deletes and returns the jobs that this transaction has stored and that wait, directly or through others, for one of the given jobs that
-- it has not stored.
create or replace function gaia.withdraw_dependents(subsystems text[], keys text[]) returns table (subsystem text, key text)
language plpgsql as $$
#variable_conflict use_column
begin
    return query
    with recursive doubtful (subsystem, key, is_added) as (
        select subsystem, key, false from unnest(subsystems, keys) as given (subsystem, key)
        where not (select is_new from gaia.is_just_stored(given.subsystem, given.key))
        union
        select dependency.subsystem, dependency.key, true
        from doubtful, gaia.dependencies_on(doubtful.subsystem || '/' || doubtful.key) dependency
        where (select is_new from gaia.is_just_stored(dependency.subsystem, dependency.key))
    ), dependencies as (
        delete from gaia.dependency using doubtful
        where is_added and dependency.subsystem = doubtful.subsystem and dependency.key = doubtful.key
    )
    delete from gaia.job using doubtful where is_added and job.subsystem = doubtful.subsystem and job.key = doubtful.key
    returning job.subsystem, job.key;
end $$;
