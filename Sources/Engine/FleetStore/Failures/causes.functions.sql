-- Groups discarded jobs by cause. Jobs with the same type, error code and host share a cause; similar error messages form its subgroups.

create or replace function gaia.discarded_by_key(the_subsystem text, the_key text) returns setof gaia.discarded_job
language sql stable as $$ select * from gaia.discarded_job where subsystem = the_subsystem and key = the_key offset 0 $$;

create or replace function gaia.dead_letter_by_key(the_subsystem text, the_key text) returns setof gaia.dead_letter
language sql stable as $$ select * from gaia.dead_letter where subsystem = the_subsystem and key = the_key offset 0 $$;

-- Returns the host and port that a job has called. We use `url` or `host` in the payload, or else the first URL in the error message.
create or replace function gaia.failure_host(payload text, message text) returns text
language plpgsql immutable as $$
declare
    target pg_catalog.text;
begin
    if strpos(payload, '"url"') > 0 or strpos(payload, '"host"') > 0 then
        begin
            select coalesce(parsed ->> 'url', 'any://' || (parsed ->> 'host')) into target
            from cast(replace(payload, '\u0000', '?') as json) parsed;
        exception when data_exception or program_limit_exceeded or statement_too_complex then
            -- The payload may not be valid JSON: that can be the very reason why the job was discarded.
            target := null;
        end;
    end if;
    return coalesce((
        select regexp_replace(lower(matched[1]), '\.*(:80|:443)?$', '')
        from unnest(array[left(target, 2000), message]) with ordinality as source (text, position),
            regexp_match(source.text,
                '://(?:[^/?#\s]*@)?(?![^/?#\s]*@)((?:[[:alnum:]_.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?)') matched
        where matched is not null
        order by position
        limit 1), '');
end $$;

-- Names a failure cause with 12 hex digits: a hash of the job type, the error code and the host.
create or replace function gaia.cause_name(type text, code text, host text) returns text
language sql immutable as $$ select left(encode(gaia.text_hash(type || chr(10) || code || chr(10) || host), 'hex'), 12) $$;

-- Hashes an error message's pattern into a suffix such as `-1a2b3c4d`. A subgroup's name is the name of its cause plus this suffix.
create or replace function gaia.subgroup_suffix(message text) returns text
language sql immutable as $$ select '-' || left(encode(gaia.text_hash(gaia.message_pattern(message)), 'hex'), 8) $$;

-- Sorts newly discarded jobs into subgroups by error message, for about 100 ms. Returns whether more jobs may be left. Analyzing a message
-- takes milliseconds, so the leader does it here, instead of the transaction that discards the job.
create or replace function gaia.assign_subgroups() returns boolean
language plpgsql as $$
declare
    stop_at constant timestamptz := clock_timestamp() + interval '100 milliseconds';
    jobs_max constant integer := 1000;
    alike record;
    assigned integer := 0;
begin
    for alike in
        -- Prefer the full message in gaia.job. gaia.discarded_job has only its start, and a stack trace can have the reason at the end.
        select coalesce((gaia.last_error(job.errors)).message, unassigned.message) as message, array_agg(unassigned.place) as places
        from (
            select ctid as place, * from gaia.discarded_job failure
            -- Skip rows that changed after this statement began. An erasure may have changed them, and we would still read the old message.
            where fingerprint = cause
              and xmin = (select xmin from gaia.discarded_job where subsystem = failure.subsystem and key = failure.key)
            order by at limit jobs_max for update skip locked
        ) unassigned
        left join gaia.job_by_key(unassigned.subsystem, unassigned.key) job on true
        group by 1
    loop
        update gaia.discarded_job set fingerprint = cause || (select gaia.subgroup_suffix(alike.message)) where ctid = any (alike.places);
        assigned := assigned + cardinality(alike.places);
        if clock_timestamp() > stop_at then
            return true;
        end if;
    end loop;
    return assigned = jobs_max;
end $$;

-- Returns the discarded jobs of a cause or subgroup. PostgreSQL inlines this function, so a caller's `order by at` can use the indexes.
create or replace function gaia.discarded_with(group_name text) returns table (
    subsystem text, key text, type text, fingerprint text, cause text, kind text, code text, host text, message text, attempt integer,
    worker text, at timestamptz, created_at timestamptz)
language sql stable as $$
    select subsystem, key, type, fingerprint, cause, kind, code, host, message, attempt, worker, at, created_at
    from (
        select *, cause as name, true as has_name from gaia.discarded_job
        union all
        select *, fingerprint, fingerprint <> cause from gaia.discarded_job
    ) named
    where name = group_name and has_name
$$;

-- Call this when the state of a job has changed. If it is now discarded or indeterminate, this lists it for operators.
-- - is_ending: the job's end is decided, but it cannot end yet. See gaia.ending_of.
create or replace function gaia.note_failure(job gaia.job, old_state text, is_ending boolean) returns void
language plpgsql as $$
declare
    error constant gaia.job_error := gaia.last_error(job.errors);
    the_code constant pg_catalog.text := coalesce(error.code, '');
    the_message constant pg_catalog.text := left(coalesce(error.message, ''), 1000);
    -- Shorten the type, because a job that was inserted by hand can have one that is too long for an index.
    the_type constant pg_catalog.text := left(job.type, 120);
    the_host pg_catalog.text;
begin
    if old_state = 'indeterminate' then
        delete from gaia.indeterminate_job where subsystem = job.subsystem and key = job.key;
    elsif old_state = 'discarded' and is_ending then
        -- The job was given up, and winds down.
        delete from gaia.discarded_job where subsystem = job.subsystem and key = job.key;
    end if;
    if job.state = 'indeterminate' then
        insert into gaia.indeterminate_job (subsystem, key, cause)
        values (
            job.subsystem, job.key,
            case when is_ending then 'undo' when the_code in ('step.skipped', 'step.undecodable') then 'deploy' else 'interrupted' end)
        on conflict do nothing;
    elsif job.state = 'discarded' and not job.is_dropped then
        -- A job that has never run has called no host.
        the_host := case error.attempt when 0 then '' else gaia.failure_host(job.payload, the_message) end;
        insert into gaia.discarded_job (subsystem, key, type, fingerprint, kind, code, host, message, attempt, worker, created_at)
        values (
            job.subsystem, job.key, the_type, gaia.cause_name(the_type, the_code, the_host),
            coalesce(error.kind, ''), the_code, the_host, the_message,
            coalesce(error.attempt, job.attempt), coalesce(error.worker, ''), job.created_at)
        on conflict (subsystem, key) do update
        set type = excluded.type, fingerprint = excluded.fingerprint, kind = excluded.kind, code = excluded.code, host = excluded.host,
            message = excluded.message, attempt = excluded.attempt, worker = excluded.worker, at = now(), created_at = job.created_at;
    end if;
end $$;

-- Records each change of gaia.discarded_job in gaia.cause_change: -1 for the old row, and 1 for the new one.
create or replace function gaia.note_cause_change() returns trigger language plpgsql as $$
begin
    insert into gaia.cause_change (type, fingerprint, minute, jobs)
    select type, fingerprint, date_trunc('minute', at), jobs
    from (values (old.type, old.fingerprint, old.at, -1), (new.type, new.fingerprint, new.at, 1)) as change (type, fingerprint, at, jobs)
    where type is not null;
    return null;
end $$;
create or replace trigger cause_changed after insert or update or delete on gaia.discarded_job
for each row execute function gaia.note_cause_change();

-- Returns the keys of the gaia.cause_count rows that count one discarded job: totals and per-minute rows, for its cause and its subgroup.
create or replace function gaia.cause_rows(type text, fingerprint text, at timestamptz)
returns table (parent text, name text, minute timestamptz)
language sql immutable as $$
    values ('', left(fingerprint, 12), 'infinity'), (type, left(fingerprint, 12), 'infinity'), (type, left(fingerprint, 12), at)
    union all
    select left(fingerprint, 12), fingerprint, unnest(array['infinity', at]) where length(fingerprint) > 12
$$;

-- The changes that the leader has not added to gaia.cause_count yet. Queries add them to the stored counts, so results are always exact.
create or replace view gaia.cause_pending as
select target.parent, target.name, target.minute, change.jobs
from (select type, fingerprint, minute, sum(jobs)::int8 as jobs from gaia.cause_change group by 1, 2, 3) change,
    gaia.cause_rows(change.type, change.fingerprint, change.minute) target;

-- Adds rows of gaia.cause_change to the counts in gaia.cause_count, and deletes them. Returns how many rows it has processed.
create or replace function gaia.fold_causes(changes_max integer) returns integer
language plpgsql as $$
declare
    folded integer;
begin
    with taken as (
        delete from gaia.cause_change where id = any (array(select id from gaia.cause_change limit changes_max)) returning *
    ), counted as (
        insert into gaia.cause_count (parent, name, minute, jobs)
        select target.parent, target.name, target.minute, sum(change.jobs)
        from (select type, fingerprint, minute, sum(jobs) as jobs from taken group by 1, 2, 3) change,
            gaia.cause_rows(change.type, change.fingerprint, change.minute) target
        group by 1, 2, 3
        order by 1, 2, 3
        on conflict (parent, name, minute) do update set jobs = cause_count.jobs + excluded.jobs
    )
    select count(*) into folded from taken;
    delete from gaia.cause_count where jobs = 0;
    return folded;
end $$;

-- Whether a person has decided that a job must not run again: they cancelled it, dropped it, or resolved it as discarded.
create or replace function gaia.is_given_up(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    return case job.state
        when 'cancelled' then exists (select from gaia.cancellation where subsystem = job.subsystem and key = job.key and is_decision)
        when 'discarded' then job.is_dropped
        else false end;
end $$;
