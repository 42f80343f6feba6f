-- The sources from which a search reads jobs, and what it needs to check access. SearchPlan.swift says how a search chooses its source.

-- Whether the list `names` contains a job's type, its subsystem, or '*'.
create or replace function gaia.names_job(names text[], type text, subsystem text) returns boolean
language sql immutable as $$ select '*' = any (names) or type = any (names) or subsystem = any (names) $$;

-- Checks access to a result that was copied from another job. Returns null if `readable` covers that job's type, and otherwise the type.
create or replace function gaia.unreadable_type(readable text[], the_subsystem text, the_key text, copied_at timestamptz) returns text
language sql stable as $$
    select type from gaia.source_of(the_subsystem, the_key, copied_at) where not gaia.names_job(readable, type, the_subsystem)
$$;

-- Returns an upper bound for a range scan over all keys with the prefix `start`. The highest character depends on the collation, so we try
-- those of byte order, ICU and glibc. Null if none works: in Czech, for example, "ch" sorts after "d", apart from other keys with "c".
create or replace function gaia.end_of_keys(start text) returns text
language sql stable as $$
    select start || last from unnest(array[repeat(chr(1114111), 64), chr(65535), repeat(chr(40869), 67)]) last
    where not exists (
        select from (
            select generate_series(32, 1327) union all values (3585), (3713), (8364), (12354), (20013), (44032), (128512), (131072)
        ) sample (code)
        where start || chr(code) not between start and start || last)
    limit 1
$$;

-- What a search reads of a job. It sorts by the first two columns.
create or replace view gaia.scanned_job as
    select created_at, hashtextextended(key, hashtext(subsystem)) as hash, subsystem, key, type, state, attempt, subject, waits_for,
        worker, is_dropped, is_plain, errors, payload
    from gaia.job;

-- Each function below returns the next `size` jobs after the position (after_time, after_hash), as far as `end_time`. An index scan has a
-- fixed direction, so there is a query for each direction. PostgreSQL runs only the one that `oldest_first` selects.
-- If a table lists a job that is gone, its row has only a position. It counts towards `size`, because a short batch ends a search.

-- The primary key of gaia.job_batch sorts single jobs completely, but the jobs of other rows only by time. So we read these rows until we
-- have `size` jobs and all others with the time of the last one, and sort them.
create or replace function gaia.all_jobs_after(
    oldest_first boolean, after_time timestamptz, after_hash bigint, end_time timestamptz, size integer
) returns setof gaia.scanned_job
language sql stable as $$
    with single as not materialized (
        select created_at, hash, subsystem, keys[1] as key from gaia.job_batch where is_single
    ), shared as not materialized (
        select created_at, gaia.key_hash(subsystem, key) as hash, subsystem, key from gaia.job_batch, unnest(keys) key where not is_single
    ), batch as (
        ((select * from single
        where oldest_first and (created_at, hash) > (after_time, after_hash) and created_at between after_time and end_time
        order by created_at, hash limit size)
        union all
        (select * from shared
        where oldest_first and (created_at, hash) > (after_time, after_hash) and created_at between after_time and end_time
        order by created_at fetch first (size) rows with ties)
        order by created_at, hash limit size)
        union all
        ((select * from single
        where not oldest_first and (created_at, hash) < (after_time, after_hash) and created_at between end_time and after_time
        order by created_at desc, hash desc limit size)
        union all
        (select * from shared
        where not oldest_first and (created_at, hash) < (after_time, after_hash) and created_at between end_time and after_time
        order by created_at desc fetch first (size) rows with ties)
        order by created_at desc, hash desc limit size)
    )
    select batch.created_at, hash, job.subsystem, job.key, type, state, attempt, subject, waits_for, worker, is_dropped, is_plain, errors,
        payload
    -- A newer job can have the key of a deleted one.
    from batch left join gaia.job_by_key(batch.subsystem, batch.key) job on job.created_at = batch.created_at
$$;

create or replace function gaia.discarded_jobs_after(
    oldest_first boolean, after_time timestamptz, after_hash bigint, end_time timestamptz, size integer
) returns setof gaia.scanned_job
language sql stable as $$
    with discarded as not materialized (
        select created_at, hashtextextended(key, hashtext(subsystem)) as hash, subsystem, key from gaia.discarded_job)
    select batch.created_at, hash, job.subsystem, job.key, type, state, attempt, subject, waits_for, worker, is_dropped, is_plain, errors,
        payload
    from (
        (select * from discarded
        where oldest_first and (created_at, hash) > (after_time, after_hash) and created_at between after_time and end_time
        order by created_at, hash limit size)
        union all
        (select * from discarded
        where not oldest_first and (created_at, hash) < (after_time, after_hash) and created_at between end_time and after_time
        order by created_at desc, hash desc limit size)
    ) batch
    left join gaia.job_by_key(batch.subsystem, batch.key) job on true
$$;

create or replace function gaia.listed_jobs_after(
    subsystems text[], keys text[], oldest_first boolean, after_time timestamptz, after_hash bigint, end_time timestamptz, size integer
) returns setof gaia.scanned_job
language sql stable as $$
    with listed as not materialized (
        select job.* from (select distinct * from unnest(subsystems, keys)) given (subsystem, key),
            lateral (select * from gaia.scanned_job where subsystem = given.subsystem and key = given.key offset 0) job)
    (select * from listed where oldest_first and (created_at, hash) > (after_time, after_hash) and created_at <= end_time
    order by created_at, hash limit size)
    union all
    (select * from listed where not oldest_first and (created_at, hash) < (after_time, after_hash) and created_at >= end_time
    order by created_at desc, hash desc limit size)
$$;

-- PostgreSQL merges the index scans of several subjects only if the query has a part for each, so we must build its text. A join with
-- the list of subjects would read `size` jobs of every subject. `subjects` must not be empty.
create or replace function gaia.subject_jobs_after(
    subjects text[], oldest_first boolean, after_time timestamptz, after_hash bigint, end_time timestamptz, size integer
) returns setof gaia.scanned_job
language plpgsql stable as $$
declare
    next_jobs constant text := case when oldest_first then 'order by created_at, hash limit $4'
        else 'order by created_at desc, hash desc limit $4' end;
    ahead constant text := case when oldest_first then '(created_at, hash) > ($1, $2) and created_at between $1 and $3'
        else '(created_at, hash) < ($1, $2) and created_at between $3 and $1' end;
    parts constant text := string_agg(
        format('(select * from gaia.scanned_job where subject = %L and %s %s)', name, ahead, next_jobs), ' union all ')
        from unnest(subjects) name;
begin
    return query execute format('select * from (%s) job %s', parts, next_jobs) using after_time, after_hash, end_time, size;
end $$;
