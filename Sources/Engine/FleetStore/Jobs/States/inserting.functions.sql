-- How a job gets its row. Describe it with gaia.new_job, and store it with gaia.insert_jobs. Only `SQL.claimNew` has an insert of its own,
-- which is as short as a plain job allows.
--
-- A job's options travel as one JSON object with the members of `JobDocument`, such as {"subject": "ann", "priority": 5}. An option that
-- the job does not have is left out. This file stores and reads the engine's options, and the door passes on all others.

-- Describes a new job. PostgreSQL inlines the call.
-- - state: 'scheduled' if the job waits until `not_before`, or 'queued' if it can start.
-- - is_normalised: false if the dispatcher must first validate and normalise the payload.
-- - is_attached: you are about to attach something to the job. That saves the update of gaia.attach.
create or replace function gaia.new_job(
    subsystem text, key text, type text, payload text, options jsonb, state text, producer text default null, sender text default null,
    not_before timestamptz default null, queued_at timestamptz default null, is_normalised boolean default true,
    is_attached boolean default false
) returns gaia.new_job
language sql immutable as $$
    select row(
        subsystem, key, type, payload, coalesce(options, '{}'), producer, sender, state, not_before, queued_at, is_normalised,
        is_attached, false)::gaia.new_job
$$;

-- Returns the options that are not in gaia.job. A job that has any is not plain.
create or replace function gaia.attached_part(options jsonb) returns jsonb
language sql immutable as $$
    select options - '{reply_to,correlation_id,subject,traceparent,headers,max_attempts,backoff}'::text[]
$$;

-- Whether the engine itself stores any of these options, in gaia.job or in gaia.job_deadline.
create or replace function gaia.has_engine_options(options jsonb) returns boolean
language sql immutable as $$ select gaia.attached_part(options) <> options or options ?| '{deadline_ms,expires_at}' $$;

-- Returns the options that are in gaia.job, with a null for each that the job does not have.
create or replace function gaia.options_in_row(job gaia.job) returns jsonb
language sql stable as $$
    select jsonb_build_object(
        'reply_to', job.reply_to, 'correlation_id', job.correlation_id, 'subject', job.subject, 'traceparent', job.traceparent,
        'headers', job.headers, 'max_attempts', nullif(job.attempts_max, 0), 'backoff', job.backoff)
$$;

-- Returns the options of a stored job, or null if it has none. `max_attempts` is the type's default once a worker has claimed the job.
create or replace function gaia.options_of(job gaia.job) returns jsonb
language sql stable as $$
    select nullif(jsonb_strip_nulls(gaia.options_in_row(job)
        || case when job.is_plain then '{}' else gaia.options_beside(job.subsystem, job.key, job.claimed_at, job.started_at) end), '{}')
$$;

-- Returns the options that are in other tables. The times are the job's.
create or replace function gaia.options_beside(the_subsystem text, the_key text, claimed_at timestamptz, started_at timestamptz)
returns jsonb
language plpgsql stable as $$
begin
    return (
        select attached.options || coalesce((
            select jsonb_build_object(
                'deadline_ms', gaia.to_ms(deadline),
                'expires_at', gaia.time_text(case when gaia.can_expire(claimed_at, started_at, deadline_at) then expires_at end))
            from gaia.job_deadline where key = the_key and subsystem = the_subsystem), '{}')
        from gaia.attached_options(the_subsystem, the_key) attached);
end $$;

-- Gives jobs that were just inserted their rows in other tables.
-- is_noted, names_people: false if that holds for none of the jobs.
create or replace function gaia.store_attached(jobs gaia.new_job[], is_noted boolean, names_people boolean) returns void
language plpgsql as $$
declare
    -- Has a member for each attached option that any of the jobs has.
    used pg_catalog.jsonb := gaia.attached_part(jobs[1].options);
begin
    if cardinality(jobs) > 1 then
        select jsonb_object_agg(name, true) into used
        from (select distinct jsonb_object_keys(gaia.attached_part(options)) from unnest(jobs)) given (name);
    end if;
    if used ?| '{deadline_ms,expires_at}' then
        insert into gaia.job_deadline (subsystem, key, deadline, expires_at, start_by)
        select subsystem, key, gaia.from_ms((options -> 'deadline_ms')::float8), expiry, expiry
        from unnest(jobs), lateral (select (options ->> 'expires_at')::timestamptz) given (expiry)
        where options ?| '{deadline_ms,expires_at}';
    end if;
    if is_noted then
        insert into gaia.job_revision (subsystem, key, revisions)
        select subsystem, key, jsonb_build_object('/', revision)
        from unnest(jobs), lateral (select revision from gaia.noted_key where hash = gaia.key_hash(subsystem, key) offset 0) noted
        where revision is not null;
    end if;
    if names_people then
        perform gaia.note_new_people(jobs);
    end if;
    if used <> '{}' then
        perform gaia.attach_options(jobs, used);
    end if;
end $$;

-- Stores the jobs whose keys are free, and returns them as stored: a job for an erased person has ended already.
-- With `locks_stored`, we also lock the jobs that are stored already, so that the caller can change them. We take new and stored jobs in
-- one pass, in the order of their keys. In two passes, we could deadlock with a transaction that uses the same order.
-- Applications' connections would plan the insert again for each call, because a plan for an array of one job looks cheaper.
create or replace function gaia.insert_jobs(jobs gaia.new_job[], locks_stored boolean default false)
returns table (subsystem text, key text, not_before timestamptz, finished_at timestamptz)
language plpgsql strict rows 10 set plan_cache_mode = force_generic_plan as $$
#variable_conflict use_column
declare
    subjects pg_catalog.text[];
    declared_types pg_catalog.text[];
    made pg_catalog.record;
begin
    -- An application stores one job at a time. For one job, setting up the aggregates would cost more than the work.
    if cardinality(jobs) = 1 then
        subjects := case when jobs[1].options ? 'subject' then array[jobs[1].options ->> 'subject'] end;
        select array[type] into declared_types from gaia.person_field where type = jobs[1].type;
    else
        select array_agg(options ->> 'subject') filter (where options ? 'subject'),
            array_agg(type) filter (where exists (select from gaia.person_field where type = job.type offset 0))
        into subjects, declared_types from unnest(jobs) job;
    end if;
    if subjects is not null or declared_types is not null then
        jobs := gaia.screen_new_jobs(jobs, subjects, declared_types);
    end if;
    with inserted as (
        insert into gaia.job (
            subsystem, key, type, payload, producer, sender, state, not_before, queued_at, is_normalised, erased,
            reply_to, correlation_id, subject, traceparent, headers, attempts_max, backoff, finished_at, errors, is_plain)
        select subsystem, key, type, payload, producer, sender, state, not_before, queued_at, is_normalised, erased,
            options ->> 'reply_to', options ->> 'correlation_id', options ->> 'subject', options ->> 'traceparent', options -> 'headers',
            coalesce((options -> 'max_attempts')::integer, 0), options ->> 'backoff',
            case state when 'cancelled' then now() end, case state when 'cancelled' then gaia.erased_errors(0) else '[]' end,
            not is_attached and gaia.attached_part(options) = '{}'
                and not exists (select from gaia.noted_key where hash = gaia.key_hash(subsystem, key) offset 0)
        from (select * from unnest(jobs) with ordinality order by subsystem, key, ordinality offset 0) given
        -- `offset 0` makes PostgreSQL sort first, and then lock or insert one job at a time.
        where not (locks_stored and exists (
            select from gaia.job stored where stored.subsystem = given.subsystem and stored.key = given.key for no key update))
        on conflict do nothing
        returning subsystem, key, type, not_before, finished_at, is_plain, erased
    )
    select array_agg(subsystem) as subsystems, array_agg(key) as keys, array_agg(not_before) as starts, array_agg(finished_at) as ends,
        array_agg(type) as types, array_agg(subsystem || '/' || key) filter (where not is_plain) as attached, bool_or(erased) as is_erased,
        bool_or(not is_plain and exists (select from gaia.noted_key where hash = gaia.key_hash(subsystem, key) offset 0)) as is_noted
    into made from inserted;
    if made.attached is not null then
        if cardinality(made.attached) < cardinality(jobs) then
            jobs := array(
                select distinct on (subsystem, key) job from (select unnest(jobs), generate_subscripts(jobs, 1)) given (job, ordinality),
                    lateral (select (job).subsystem, (job).key) named
                -- With `is true`, PostgreSQL uses a hash table. A join could take quadratic time.
                where (subsystem || '/' || key in (select unnest(made.attached))) is true
                order by subsystem, key, ordinality);
        end if;
        perform gaia.store_attached(jobs, made.is_noted, made.is_erased or declared_types is not null);
    end if;
    -- List the new jobs for retention, and return them. Here too, one job needs no aggregate.
    if cardinality(made.keys) = 1 then
        subsystem := made.subsystems[1];
        key := made.keys[1];
        not_before := made.starts[1];
        finished_at := made.ends[1];
        insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
        values (true, now(), gaia.key_hash(made.subsystems[1], made.keys[1]), made.subsystems[1], made.types[1], made.keys);
        return next;
    elsif made.keys is not null then
        insert into gaia.job_batch (is_single, created_at, hash, subsystem, type, keys)
        select count(*) = 1, now(), gaia.key_hash(subsystem, (array_agg(key))[1]), subsystem, type, array_agg(key)
        from (select unnest(made.subsystems), unnest(made.types), unnest(made.keys)) stored (subsystem, type, key) group by subsystem, type;
        return query select unnest(made.subsystems), unnest(made.keys), unnest(made.starts), unnest(made.ends);
    end if;
end $$;
