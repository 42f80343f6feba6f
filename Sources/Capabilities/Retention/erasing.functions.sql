-- Erases a person: see docs/how-to/erasing.md. A job is a person's if they are its subject, or are in a declared field of its payload.
--
-- An id is first added to gaia.erased_person. From then on gaia.screen_job removes that person from every job that is written.
-- So erasing a stored job means writing it again, and a job that was still in a queue is erased when it arrives.

-- Blanks the message of an error. It also removes its traceback, and the name of its step, which a handler can build from a person's id.
create or replace function gaia.without_message(error jsonb) returns jsonb
language sql immutable as $$ select error - 'step' - 'traceback' || '{"message": "(erased)"}' $$;

create or replace function gaia.without_messages(errors jsonb) returns jsonb
language sql immutable as $$
    select coalesce(jsonb_agg(gaia.without_message(error) order by number), '[]')
    from jsonb_array_elements(errors) with ordinality as entry (error, number)
$$;

-- Blanks the output, progress note and error messages that an attempt of an erased job writes. Such a job still runs if it is for other
-- people too. Its handler gets the payload from the broker's message, so what it writes can still name the erased person.
create or replace function gaia.screen_attempt() returns trigger
language plpgsql as $$
begin
    new.output := case when new.output is not null then 'null' end;
    new.progress := new.progress - 'note';
    new.errors := gaia.without_messages(new.errors);
    new.ending_error := gaia.without_message(new.ending_error);
    return new;
end $$;
create or replace trigger job_attempt before update of output, progress on gaia.job
for each row when (old.erased and old.state = 'running') execute function gaia.screen_attempt();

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

-- Removes erased people from a job that is being written, and fills gaia.job.people from its payload. A job that is for other people too
-- can still run. A job that is only for erased people is cancelled, even if it has failed, so that nobody can retry it. Only a succeeded
-- job keeps its state.
create or replace function gaia.screen_job() returns trigger
language plpgsql as $$
declare
    people text[];
    rest text;
begin
    -- Retention is emptying the payload. The job's errors stay, so `people` must stay too, for a later erasure to find the job.
    if new.details_removed and not old.details_removed then
        return new;
    end if;
    people := gaia.people_in(new.type, new.payload);
    -- If retention has emptied the payload earlier, this write can only come from an erasure. So we erase the job completely.
    if new.details_removed or gaia.erased_among(people || new.subject) <> '{}'
        -- If an insert repeats a stored job, leave the new row unchanged, because the claim compares the two. `gaia forget` erases the
        -- stored row separately. We lock that row, so that retention cannot delete it in the meantime.
        and (tg_op = 'UPDATE' or not exists (select from gaia.job where subsystem = new.subsystem and key = new.key for no key update))
    then
        rest := case when not new.details_removed then gaia.without_erased(new.type, new.subject, new.payload) end;
        people := gaia.people_in(new.type, rest);
        new.erased := true;
        new.payload := coalesce(rest, '{}');
        -- A job enqueued from SQL has no hash until the dispatcher normalises its payload. Keep it null if the job will still run.
        new.payload_hash := case when rest is null or new.payload_hash is not null then gaia.text_hash(new.payload) end;
        new.output := case when new.output is not null then 'null' end;
        new.progress := null;
        new.errors := gaia.without_messages(new.errors);
        new.ending_error := gaia.without_message(new.ending_error);
        -- A request to cancel the job can have come before the job, and its reason can name the person.
        if tg_op = 'INSERT' then
            update gaia.cancellation set reason = '(erased)' where subsystem = new.subsystem and key = new.key;
        end if;
        if rest is null then
            new.subject := null;
            new.headers := null;
            new.producer := null;
            new.parent_subsystem := null;
            new.parent_key := null;
            new.parent_created_at := null;
            new.planned_in := null;
            -- A group's name often contains the person's id, so clear it. The backlog keeps the name until the job has left its group.
            new.group_name := null;
            new.group_skips := false;
            new.debounce := null;
            new.debounce_max := null;
            -- A run's name can contain a person's id. When we erase the last job of a run, we also remove the name from its cancellation.
            update gaia.run_cancellation set run = null, reason = '(erased)'
            where hash = gaia.text_hash(new.run) and not exists (
                select from gaia.job where job.run = new.run and job.subsystem || '/' || job.key <> new.subsystem || '/' || new.key);
            new.run := null;
        end if;
        if rest is null and new.state <> 'succeeded' then
            new.attempt := case when tg_op = 'UPDATE' then new.attempt else 0 end;
            new := gaia.cancel_erased(new);
        end if;
    end if;
    new.people := null;
    if people is not null then
        new.people := (select array_agg(hashtextextended(person, 0)) from unnest(people) person);
    end if;
    return new;
end $$;

-- Creates the trigger for gaia.screen_job. It fires only for jobs that have a subject, or whose type is in gaia.person_field.
create or replace function gaia.watch_people() returns void
language plpgsql as $$
begin
    execute format(
        'create or replace trigger job_people before insert or update of payload on gaia.job for each row
        when (new.subject is not null or new.type = any (%L::text[])) execute function gaia.screen_job()',
        array(select type from gaia.person_field order by type));
end $$;
select gaia.watch_people();

-- Declares which payload field of a job type has a person's id, so that an erasure finds those jobs. With `list`, the field is in each
-- entry of that array. It applies to jobs that are written from now on. Only the owner of the schema can call it.
--   select gaia.declare_people('shop.ship.v1', 'customer', list => 'parcels');
create or replace function gaia.declare_people(type text, member text, list text default null) returns void
language sql as $$
    insert into gaia.person_field values ($1, $2, $3) on conflict on constraint person_field_pkey do update set member = $2, list = $3;
    select gaia.watch_people();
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
        select subsystem, key, state from gaia.job
        where subject in (person, 'user:' || person) or people && array[hashtextextended(person, 0), hashtextextended('user:' || person, 0)]
        limit jobs_max
        for no key update skip locked
    ) locked;
    with erased as (
        -- `payload = payload` fires gaia.screen_job, which does the erasing. If a newer debounced job has replaced this one, `output` is a
        -- copy of that job's output, and we blank it too.
        update gaia.job
        set payload = payload, people = null, output = case when replaced_by is null or output is null then output else 'null' end
        from unnest(subsystems, keys, states) as locked (subsystem, key, state)
        where job.subsystem = locked.subsystem and job.key = locked.key
        returning job.subsystem, job.key, job.state, locked.state as old_state, replaced_by is not null and is_called as is_copied
    ), calls as (
        update gaia.step set output = gaia.erased_output(step.state, output)
        from erased
        where is_copied and child_key = erased.key and child_subsystem = erased.subsystem
          and output <> gaia.erased_output(step.state, output)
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
    return coalesce(cardinality(keys), 0);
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
    delete from gaia.limit_bucket where name = any (names);
    delete from gaia.limit_rule where name = any (names);
    delete from gaia.limit_closed where name = any (names);
    return 0;
end $$;
