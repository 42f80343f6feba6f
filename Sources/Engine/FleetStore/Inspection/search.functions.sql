-- Finds the jobs that match a `JobFilter`, in the order of their creation.
--
-- We sort by `created_at`, and then by a hash of subsystem and key, because the jobs of one transaction have the same time. A cursor holds
-- just these two values. So it reveals no job's key, and stays valid whichever index the next call reads.
--
-- We do not index a job's type or state, because each attempt would then have to update the indexes. Instead, a search reads the first of
-- these sources that applies:
-- 1. If the filter names its jobs, or few jobs have the wanted run, key, cause, state or subject, we read all of those at once.
-- 2. Otherwise we read jobs in order and in batches, until the time limit. If the filter matches few subjects, we read only their jobs.
--    If not, and it asks for discarded jobs or a cause, we read only discarded jobs. In all other cases we read all jobs.

-- The subsystems that have jobs, with one index lookup for each. With it, a search by key alone can use the primary key.
create or replace recursive view gaia.job_subsystem (name) as
    (select subsystem from gaia.job order by subsystem limit 1)
    union all
    select next.subsystem
    from job_subsystem previous, lateral (select subsystem from gaia.job where subsystem > previous.name order by subsystem limit 1) next;

-- Whether the list `names` contains a job's type, its subsystem, or '*'.
create or replace function gaia.names_job(names text[], type text, subsystem text) returns boolean
language sql immutable as $$ select '*' = any (names) or type = any (names) or subsystem = any (names) $$;

-- Returns the type and subject of the job whose result a step has copied. These two decide who can read the copy. If that job was deleted,
-- or a newer job has its key, we no longer know its type, and return the name of the subsystem instead.
create or replace function gaia.source_of(the_subsystem text, the_key text, copied_at timestamptz, out type text, out subject text)
language plpgsql stable as $$
begin
    select job.type, job.subject into type, subject from gaia.job_by_key(the_subsystem, the_key) job
    where created_at <= coalesce(copied_at, 'infinity');
    type := coalesce(type, the_subsystem);
end $$;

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

-- Returns SQL queries that can narrow a search. Each query finds the subsystem and key of every matching job, and possibly of other jobs.
create or replace function gaia.job_lookups(filter jsonb, subject_test text) returns setof text
language sql stable as $$
    select query from (values
        (filter ->> 'jobs' <> '', format(
            'select subsystem, key from jsonb_array_elements_text(%L) name, gaia.job_named(name)', filter -> 'jobs')),
        -- The subselect hides the run's name from the planner, which could otherwise choose the index job_run_recent.
        (filter ->> 'run' <> '', format('select subsystem, key from gaia.job where run = (select %L::text)', filter ->> 'run')),
        (filter ->> 'cause' <> '', format('select subsystem, key from gaia.discarded_with(%L)', filter ->> 'cause')),
        (subject_test is not null, 'select subsystem, key from gaia.job where ' || subject_test),
        (filter ->> 'state' = 'discarded', 'select subsystem, key from gaia.discarded_job'),
        (filter ->> 'state' = 'indeterminate', 'select subsystem, key from gaia.indeterminate_job'),
        (filter ->> 'state' = 'blocked', 'select subsystem, key from gaia.dependency where state = ''blocked'''),
        (filter ->> 'state' in ('scheduled', 'retrying', 'waiting', 'sleeping', 'awaiting-signal', 'awaiting-call'),
            'select subsystem, key from gaia.scheduled_job
            union all select subsystem, key from gaia.dependency where state in (''waiting'', ''blocked'')')
    ) lookup (applies, query)
    where applies
    union all
    select string_agg(format(
        'select job.* from gaia.job_subsystem, lateral (
            select subsystem, key from gaia.job where subsystem = name and key between %L and %L offset 0) job
        where %L in ('''', name)', start, last, split_part(filter ->> 'type', '.', 1)), ' union all ')
    from unnest(array[filter ->> 'key', (filter -> 'access' ->> 'keyPrefix') || (filter ->> 'key')]) start, gaia.end_of_keys(start) last
    where filter ->> 'key' <> '' and start is not null
    having bool_and(last is not null)
$$;

-- Returns how a text can be written in JSON, in lower case. Encoders differ in what they escape: Python writes ü as \u00fc, and PHP
-- writes / as \/. The text can also be a piece of the document itself, as pages show it with a space after each name.
create or replace function gaia.json_spellings(wanted text) returns text[]
language sql stable as $$
    select array_agg(distinct spelling)
    from unnest(array[wanted, lower(wanted), upper(wanted), initcap(wanted)]) cased,
        lateral (select substr(to_json(cased)::text, 2, length(to_json(cased)::text) - 2) as quoted) string,
        unnest(array[replace(cased, '": ', '":'), cased, quoted]) plain,
        lateral (
            select string_agg(case when code < 128 then letter
                when code < 65536 then '\u' || lpad(to_hex(code), 4, '0')
                else '\u' || to_hex(55232 + code / 1024) || '\u' || to_hex(56320 + code % 1024) end, '' order by place) as in_ascii
            from string_to_table(plain, null) with ordinality as letters (letter, place), ascii(letter) code) escaped,
        unnest(array[lower(plain), lower(in_ascii), lower(replace(plain, '/', '\/')), lower(replace(in_ascii, '/', '\/'))]) spelling
$$;

-- Returns up to `at_most` matching jobs after the cursor (after_time, after_hash), or one row without a job if none match. We read on until
-- we have counted `enough` matches or reach `time_limit`. Each row has that count, and a cursor for how far we read (no `read_time`: done).
-- `states` has the same count by state, without the discarded jobs that were dropped or resolved. It is empty if a state is asked for.
create or replace function gaia.search_jobs(
    filter jsonb, is_ascending boolean, after_time bigint, after_hash bigint, at_most integer, enough bigint, time_limit interval
) returns table (
    counted bigint, states jsonb, read_time bigint, read_hash bigint, place_time bigint, place_hash bigint, subsystem text, key text,
    type text, state text, attempt integer, subject text
)
language plpgsql stable set enable_seqscan = off set enable_bitmapscan = off set jit = off as $$
#variable_conflict use_column
declare
    few_jobs constant integer := 5000;
    few_subjects constant integer := 64;
    -- We read jobs in batches of `step`, and check the time in between. Disk reads can be slow, so batches start small and grow while fast.
    -- A payload can have a megabyte, so a search in payloads starts with even smaller batches.
    reads_payloads constant boolean := (filter ->> 'payload' <> '') is true;
    step_min constant integer := case when reads_payloads then 4 else least(500, greatest(64, at_most + 1)) end;
    step_max constant integer := case when reads_payloads then 64 when time_limit >= interval '1 second' then 10000 else 500 end;
    step integer := step_min;
    step_began timestamptz;
    stop_at constant timestamptz := clock_timestamp() + time_limit;
    -- A busy database can need the whole time for one batch. People expect a few hundred jobs to be counted exactly even then. So if we
    -- count, we read at least `counted_min` jobs, unless that takes two seconds more.
    is_counting constant boolean := enough > at_most + 1;
    counted_min constant integer := 2000;
    give_up_at constant timestamptz := stop_at + case when time_limit > '0' then interval '2 seconds' else '0' end;
    jobs_read bigint := 0;

    access constant jsonb := filter -> 'access';
    from_time constant timestamptz := gaia.moment(coalesce((filter ->> 'from')::bigint, 0));
    last_time constant timestamptz := gaia.moment(coalesce((filter ->> 'until')::bigint, 1::bigint << 53) - 1);
    -- If the user can see only their own jobs, we search only the subject that is their user name.
    only_subject constant text := case when not (access -> 'seesAll')::boolean then access ->> 'user' end;
    start constant text := coalesce(only_subject, nullif(filter ->> 'subject', ''));
    -- The upper bound for a search by subject prefix. 64 copies of the highest character are enough, since a subject has at most 255 bytes.
    last_subject constant text := start
        || case when only_subject is null and not (filter -> 'isExact')::boolean then repeat(chr(1114111), 64) else '' end;

    hash constant text := 'hashtextextended(key, hashtext(subsystem))';
    direction constant text := case when is_ascending then 'asc' else 'desc' end;
    ordering constant text := format('order by created_at %1$s, hash %1$s', direction);
    -- In the queries that we build, ($1, $2) is the cursor to start after, $3 the far end of the time range, and $4 the batch size.
    ahead constant text := format(
        case when is_ascending then '(created_at, %s) > ($1, $2) and created_at between $1 and $3'
        else '(created_at, %s) < ($1, $2) and created_at between $3 and $1' end, hash);
    at_time timestamptz := case when is_ascending then from_time - interval '1 microsecond'
        else last_time + interval '1 microsecond' end;
    at_hash bigint := case when is_ascending then ~(1::bigint << 63) else 1::bigint << 63 end;
    end_time constant timestamptz := case when is_ascending then last_time else from_time end;
    fields constant text := 'subsystem, key, type, state, attempt, subject, run, waits_for, worker, is_dropped'
        || case when filter ->> 'error' <> '' then ', errors' else '' end || case when reads_payloads then ', payload' else '' end;
    in_order constant text := format(
        'select created_at, %s as hash, %s from gaia.job where %s and %%s %s limit $4', hash, fields, ahead, ordering);

    is_readable text;
    shows_subject text;
    shows_content text;
    test text;
    source text;
    lookup text;
    subjects text[];
    size bigint;
    page jsonb := '[]';
    result record;
begin
    if after_time is not null and is_ascending = ((gaia.moment(after_time), after_hash) > (at_time, at_hash)) then
        at_time := gaia.moment(after_time);
        at_hash := after_hash;
    end if;

    -- Build the conditions that a job must meet.
    is_readable := format('gaia.names_job(%L, type, subsystem)', array(select jsonb_array_elements_text(access -> 'readable')))
        || case when access ->> 'user' is null then '' else format(
            ' and subject is not distinct from %L and type <> all (%L)', access ->> 'user',
            array(select jsonb_array_elements_text(access -> 'internalTypes'))) end;
    shows_subject := format(
        '((%s or not gaia.names_job(%L, type, subsystem)) and not gaia.names_job(%L, type, subsystem))', is_readable,
        array(select jsonb_array_elements_text(access -> 'hidden')), array(select jsonb_array_elements_text(access -> 'concealed')));
    shows_content := format(
        '(%s and not gaia.names_job(%L, type, subsystem))', is_readable, array(select jsonb_array_elements_text(access -> 'concealed')));
    select coalesce(string_agg(format(condition, filter ->> name), ' and '), 'true') into test
    from (values
        ('key', case when access ->> 'keyPrefix' is null then 'starts_with(key, %L)'
            else format('(starts_with(key, %%1$L) or starts_with(key, %L || %%1$L))', access ->> 'keyPrefix') end),
        ('type', '%L in (type, subsystem)'), ('run', 'run = %L'), ('jobs', '%L::jsonb ? (subsystem || ''/'' || key)'),
        ('worker', 'worker = any (array(select id from gaia.worker where name = %L))'),
        ('subject', case when (filter -> 'isExact')::boolean then 'subject = %L' else 'starts_with(subject, %L)' end),
        ('state', case when filter ->> 'state' in ('waiting', 'blocked', 'sleeping', 'awaiting-signal', 'awaiting-call')
            then 'waits_for is not null and gaia.wait_of(subsystem, key, waits_for) = %L'
            -- 'open' is not a real state. Only bulk actions use it, to find the jobs that they can still cancel or run.
            when filter ->> 'state' = 'open' then 'state not in (''succeeded'', ''discarded'', ''cancelled'')'
            else 'state = %L' end)
    ) criterion (name, condition)
    where filter ->> name <> '';
    test := concat_ws(' and ', test,
        case when filter ->> 'subject' <> '' then shows_subject end,
        case when not (access -> 'seesAll')::boolean then is_readable end,
        case when filter ->> 'error' <> '' then format(
            'errors <> ''[]'' and exists (
                select from jsonb_array_elements(errors) error
                where strpos(lower(error ->> ''code''), %1$L) > 0
                   or %2$s and strpos(lower(regexp_replace(error ->> ''message'', %3$L, '''', ''g'')), %1$L) > 0)',
            -- A message from a program can have colours, which the person does not see as text.
            lower(filter ->> 'error'), shows_content, '\e\[[0-9;:]*m') end,
        case when reads_payloads then format(
            -- Not `like`, which can take minutes for one payload, and cannot be cancelled meanwhile.
            '%s and exists (select from lower(payload) lowered, unnest(%L::text[]) spelling where strpos(lowered, spelling) > 0)',
            shows_content, gaia.json_spellings(filter ->> 'payload')) end,
        case when filter ->> 'state' = 'discarded' or filter ->> 'cause' <> '' then format(
            'state = ''discarded'' and (select %L in ('''', cause, fingerprint) from gaia.discarded_by_key(job.subsystem, job.key))',
            filter ->> 'cause') end);

    -- Choose `source`, the query that returns the next batch of jobs to test.
    for lookup in
        select gaia.job_lookups(
            filter, case when start is not null then format('subject ~>=~ %L and subject ~<=~ %L', start, last_subject) end)
    loop
        execute format('select count(*) from (%s limit %s) found', lookup, few_jobs + 1) into size;
        continue when size > few_jobs;
        source := format(
            'select created_at, %s as hash, %s
            from (select distinct * from (%s) found) found (its_subsystem, its_key), gaia.job_by_key(its_subsystem, its_key)
            where %s', hash, fields, lookup, ahead);
        if reads_payloads then
            source := format('select * from (%s) job %s limit $4', source, ordering);
        else
            step := few_jobs + 1;
        end if;
        exit;
    end loop;

    if source is null and start is not null then
        subjects := array(
            with recursive known (name) as (
                (select subject from gaia.job where subject ~>=~ start and subject ~<=~ last_subject order by subject using ~<~ limit 1)
                union all
                select next.subject from known, lateral (
                    select subject from gaia.job where subject ~>~ known.name and subject ~<=~ last_subject
                    order by subject using ~<~ limit 1) next)
            select name from known limit few_subjects + 1);
        if cardinality(subjects) <= few_subjects then
            select format('select * from (%s) job %s limit $4',
                string_agg('(' || format(in_order, format('subject = %L', name)) || ')', ' union all '), ordering)
            into source from unnest(subjects) name;
        end if;
    end if;
    if source is null and (filter ->> 'state' = 'discarded' or filter ->> 'cause' <> '') then
        source := format(
            'select discarded.created_at, hash, %s
            from (select created_at, %s as hash, subsystem as its_subsystem, key as its_key
                from gaia.discarded_job where %s %s limit $4) discarded
            left join gaia.job_by_key(its_subsystem, its_key) on true', fields, hash, ahead, ordering);
    end if;
    source := coalesce(source, format(in_order, 'octet_length(key) >= 0'));

    -- Read batches of jobs until we have enough matches, no jobs are left, or the time is up.
    counted := 0;
    states := '{}';
    loop
        step_began := clock_timestamp();
        if filter ->> 'run' <> '' then
            -- Move the cursor straight to the run's next job, to skip the gaps between its jobs.
            execute format(
                'select created_at from gaia.job where run = (select $1) and created_at %s $2 order by created_at %s limit 1',
                case when is_ascending then '>=' else '<=' end, direction)
            into result using filter ->> 'run', at_time;
            if result.created_at is null then
                at_time := null;
                exit;
            elsif result.created_at <> at_time then
                at_time := result.created_at + case when is_ascending then -1 else 1 end * interval '1 microsecond';
                at_hash := case when is_ascending then ~(1::bigint << 63) else 1::bigint << 63 end;
            end if;
        end if;
        execute format(
            'with seen as materialized (select job.*, %s as matches from (%s) job)
            select (select count(*) from seen) as size, (select count(*) from seen where matches) as matches, last.created_at, last.hash,
                (select jsonb_object_agg(state, count) from (
                    select state, count(*) from seen
                    where $6 and matches and not is_dropped
                    group by state) by_state) as states,
                (select jsonb_agg(shown %s) from (
                    select created_at, gaia.microseconds(created_at) as micros, hash, subsystem, key, type, attempt,
                        coalesce(gaia.wait_of(subsystem, key, waits_for), state) as state,
                        case when %4$s then subject end as subject
                    from (select * from seen where matches %3$s limit $5) matching) shown) as page
            from (select) one left join (select created_at, hash from seen order by created_at %5$s, hash %5$s limit 1) last on true',
            test, source, ordering, shows_subject, case when is_ascending then 'desc' else 'asc' end)
        into result using at_time, at_hash, end_time, step, at_most - jsonb_array_length(page),
            is_counting and filter ->> 'state' = '';
        counted := counted + result.matches;
        states := gaia.add_counts(states, result.states);
        page := page || coalesce(result.page, '[]');
        at_time := case when result.size >= step then result.created_at end;
        at_hash := result.hash;
        jobs_read := jobs_read + result.size;
        exit when at_time is null or counted >= enough
            or clock_timestamp() >= case when is_counting and jobs_read < counted_min then give_up_at else stop_at end;
        step := case when clock_timestamp() - step_began < time_limit / 4 then least(step_max, step * 2)
            when is_counting and jobs_read < counted_min then least(500, step_max, step * 2) else step_min end;
    end loop;

    return query
    select search_jobs.counted, search_jobs.states, gaia.microseconds(at_time), at_hash, micros, job.hash, subsystem, key, type, state,
        attempt, subject
    from (select) one
    left join rows from (jsonb_to_recordset(page) as (
        micros bigint, hash bigint, subsystem text, key text, type text, state text, attempt integer, subject text))
        with ordinality job on true
    order by ordinality;
end $$;
