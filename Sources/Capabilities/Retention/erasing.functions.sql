-- Erases a person: see docs/how-to/erasing.md. A job is a person's if they are its subject, or are in a declared field of its payload.
--
-- An id is first added to gaia.erased_person. From then on screening.functions.sql removes that person from every job that is written.
-- So erasing a stored job means screening it again, and a job that was still in a queue is erased when it arrives.

-- Removes erased people from a schedule's payload when it is written. We refuse the schedule if it is only for erased people.
create or replace function gaia.screen_schedule() returns trigger
language plpgsql as $$
begin
    new.payload := gaia.without_erased(new.type, new.subject, new.payload);
    if new.payload is null then
        raise exception 'the schedule is for an erased person; to accept their data again: gaia forget ID --lift'
            using errcode = 'invalid_parameter_value';
    end if;
    return new;
end $$;
create or replace trigger cron_people before insert or update of type, subject, payload on gaia.cron
for each row execute function gaia.screen_schedule();

-- Lists the jobs of a person, each once. The caller must allow bitmap scans.
create or replace function gaia.jobs_of_person(person text) returns table (subsystem text, key text, subject text)
language sql stable as $$
    select subsystem, key, subject::text from gaia.job where subject in (person, 'user:' || person)
    union all
    select job.subsystem, job.key, subject::text from gaia.job_people named, gaia.job_by_key(named.subsystem, named.key) job
    where people && array[hashtextextended(person, 0), hashtextextended('user:' || person, 0)]
      and (subject in (person, 'user:' || person)) is not true
$$;

-- Erases a person from up to `jobs_max` of their jobs, and returns how many. We skip jobs that another transaction has locked.
create or replace function gaia.erase_jobs(person text, jobs_max integer) returns integer
language plpgsql set enable_seqscan = off set enable_bitmapscan = on set jit = off as $$
declare
    subsystems text[];
    keys text[];
    states text[];
begin
    if gaia.erased_among(array[person]) = '{}' then
        raise exception 'the erasure was lifted while it ran; start it again' using errcode = 'object_not_in_prerequisite_state';
    end if;
    select array_agg(subsystem), array_agg(key), array_agg(state) into subsystems, keys, states
    from (
        select job.* from gaia.jobs_of_person(person) named, lateral (
            select subsystem, key, state from gaia.job
            where subsystem = named.subsystem and key = named.key and subject is not distinct from named.subject
            for no key update skip locked) job
        limit jobs_max
    ) locked;
    -- If a newer debounced job has replaced a job, its output and its row in gaia.job_people are copies from that job.
    update gaia.job set output = 'null'
    where ctid = any (array(
        select (select ctid from gaia.job where subsystem = given.subsystem and key = given.key and output is not null)
        from unnest(subsystems, keys) as given (subsystem, key), gaia.job_order_of(given.subsystem, given.key)
        where replaced_by is not null));
    perform gaia.erase_copied_results(given.subsystem, given.key)
    from unnest(subsystems, keys) as given (subsystem, key), gaia.job_order_of(given.subsystem, given.key) where replaced_by is not null;
    delete from gaia.job_people where key = any (keys) and (subsystem, key) in (select * from unnest(subsystems, keys));
    perform gaia.screen_jobs(subsystems, keys);
    perform gaia.follow_erasure(subsystems, keys, states);
    return coalesce(cardinality(keys), 0);
end $$;

-- Stops and answers the jobs that gaia.erase_jobs has just erased, and erases what operators see of them. `states` are their old states.
create or replace function gaia.follow_erasure(subsystems text[], keys text[], states text[]) returns void
language plpgsql as $$
begin
    with erased as materialized (
        select job.subsystem, job.key, job.state, old_state
        from unnest(subsystems, keys, states) as given (subsystem, key, old_state), gaia.job_by_key(given.subsystem, given.key) job
    ), ended as materialized (
        select * from erased where state = 'cancelled' and old_state in ('scheduled', 'queued', 'running', 'retrying')
    ), answers as (
        insert into gaia.scheduled_job (subsystem, key, due_at, reason) select subsystem, key, now(), 'answer' from ended
        on conflict (subsystem, key) do update set due_at = now(), reason = 'answer', worker = null, epoch = null
    ), cancellations as (
        -- Add a request to cancel the job, which stops a running handler. If one exists, overwrite its reason, which can name the person.
        insert into gaia.cancellation (subsystem, key, reason)
        select subsystem, key, '(erased)' from erased
        where (state, old_state) = ('cancelled', 'running') or exists (select from gaia.cancellation_by_key(erased.subsystem, erased.key))
        on conflict (subsystem, key) do update set reason = excluded.reason, requested_at = now(), ended_job = false
    ), failures as (
        delete from gaia.discarded_job failure using erased
        where failure.subsystem = erased.subsystem and failure.key = erased.key and erased.state = 'cancelled'
    )
    update gaia.discarded_job failure set message = '(erased)', host = '', fingerprint = gaia.cause_name(failure.type, failure.code, '')
    from erased where failure.subsystem = erased.subsystem and failure.key = erased.key and erased.state = 'discarded';
end $$;

-- Removes a person's id from the name of something that is about them. Letters and digits beside the id make it another word.
create or replace function gaia.without_id(sentence text, person text) returns text
language sql immutable as $$
    select case when strpos(sentence, person) = 0 then sentence else regexp_replace(
        sentence, '(?<![[:alnum:]])' || regexp_replace(person, '[][\\^$.|?*+(){}]', '\\\&', 'g') || '(?![[:alnum:]])', '(erased)', 'g') end
$$;

-- The same for the strings in a JSON text. Its names, numbers and layout stay, so that it can still be decoded.
create or replace function gaia.json_without_id(document text, person text) returns text
language sql immutable as $$
    select string_agg(case when erased <> plain then to_json(erased)::text else token[1] end, '' order by position)
    from regexp_matches(document, '"(?:[^"\\]|\\.)*":?|[^"]+', 'g') with ordinality as tokens (token, position),
        lateral (select case when token[1] like '"%"' then gaia.readable_json(token[1]) #>> '{}' end) as string (plain),
        gaia.without_id(plain, person) as erased
$$;

-- Removes a batch of a person's finished jobs from a backlog, and returns how many. Once none is left, we delete the person's limits, lanes
-- and weight. Call it after gaia.erase_jobs, in a separate transaction, because it locks the subsystem's backlog.
create or replace function gaia.erase_from_backlog(the_subsystem text, person text, jobs_max integer) returns integer
language plpgsql as $$
declare
    subjects constant text[] := array[person, 'user:' || person];
    names constant text[] := array(select gaia.limit_name(the_subsystem, null, subject) from unnest(subjects) subject);
    keys text[];
    has_unfinished boolean;
begin
    -- No index finds backlog rows by subject, so this search is slow. We therefore run it before we lock the backlog.
    select (array_agg(key) filter (where has_ended))[:jobs_max], bool_or(not has_ended) into keys, has_unfinished
    from (
        select key, not exists (select from gaia.job_by_key(backlog.subsystem, backlog.key) where finished_at is null) as has_ended
        from gaia.backlog where subsystem = the_subsystem and subject = any (subjects)
    ) entry;
    perform gaia.lock_backlog(the_subsystem);
    if keys is not null then
        perform gaia.settle(the_subsystem, keys, null, true);
        -- Clear the subject of rows that remain. A row stays while its handler runs, so that the next job of its group cannot start early.
        update gaia.backlog set subject = '' where key = any (keys) and subsystem = the_subsystem;
        return cardinality(keys);
    end if;
    if has_unfinished is not true then
        delete from gaia.lane where subject = any (subjects) and subsystem = the_subsystem;
    end if;
    delete from gaia.subject_weight where subject = any (subjects) and subsystem = the_subsystem;
    update gaia.limit_wait set last_subject = '' where subsystem = the_subsystem and last_subject = any (subjects);
    -- The search for cycles may have paused at a group that had only this person's jobs.
    update gaia.backlog_clock set checked_group = ''
    where subsystem = the_subsystem and checked_group <> '' and not exists (
        select from gaia.backlog where subsystem = the_subsystem and group_name = checked_group and state in ('new', 'behind'));
    delete from gaia.limit_bucket where name = any (names);
    delete from gaia.limit_rule where name = any (names);
    delete from gaia.limit_closed where name = any (names);
    return 0;
end $$;
