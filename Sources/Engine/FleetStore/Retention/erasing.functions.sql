-- Erasing a person: see docs/how-to/erasing.md. A job belongs to its subject, and to the people in the members that its type declares.
--
-- An id is first added to gaia.erased_person. From then on gaia.screen_job removes that person from every job that is written.
-- So erasing a stored job means writing it again, and a job that was still in a queue is erased when it arrives.

create or replace function gaia.person_hash(id text) returns bytea
language sql stable as $$ select sha256(convert_to(id, 'UTF8')) $$;

-- Which of these people are erased. Call it in each transaction that stores data about them: `gaia forget` waits for the
-- transactions that hold this lock, because they may have got their answer before the erasure. The lock class spells "GAIE".
create or replace function gaia.erased_among(ids text[]) returns text[]
language plpgsql set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan as $$
begin
    perform pg_advisory_xact_lock_shared(1195460933, 0);
    return array(
        select id from unnest(ids) id
        -- The principal user:ID is the same person as ID.
        where exists (
            select from gaia.erased_person
            where hash in (gaia.person_hash(id), case when starts_with(id, 'user:') then gaia.person_hash(substr(id, 6)) end)
            offset 0));
end $$;

-- PostgreSQL cannot look into JSON that has "\u0000" or half of a surrogate pair, so these become replacement characters.
create or replace function gaia.readable_json(payload text) returns json
language sql immutable as $$
    select case when strpos(payload, '\u') = 0 then payload
        else regexp_replace(
            payload, '\\u0000|\\ud[89ab]\w\w(?!\\ud[c-f])|(?<!\\ud[89ab]..)\\ud[c-f]\w\w', '\\ufffd', 'gi') end::json
$$;

-- The people that a payload declares. Null if there are none, or if it does not have the declared shape.
create or replace function gaia.people_in(the_type text, payload text) returns text[]
language plpgsql stable as $$
declare
    field gaia.person_field;
begin
    select * into field from gaia.person_field where type = the_type;
    if not found then
        return null;
    end if;
    begin
        return (
            select array_agg(distinct id)
            from (
                select gaia.readable_json(payload) ->> field.member where field.list is null
                union all
                select e ->> field.member from json_array_elements(gaia.readable_json(payload) -> field.list) e
                where field.list is not null
            ) person (id)
            where id is not null);
    exception when data_exception or program_limit_exceeded then
        return null;
    end;
end $$;

-- A payload without the entries of erased people. Null if the job is for nobody else, so that nothing of it can stay.
create or replace function gaia.without_erased(the_type text, subject text, payload text) returns text
language plpgsql as $$
declare
    people constant text[] := gaia.people_in(the_type, payload);
    erased constant text[] := gaia.erased_among(people || subject);
    field gaia.person_field;
begin
    if erased = '{}' then
        return payload;
    elsif subject = any (erased) or people <@ erased then
        return null;
    end if;
    select * into field from gaia.person_field where type = the_type;
    return (
        select '{' || string_agg(to_json(m.key) || ':' || case when m.key = field.list and json_typeof(m.value) = 'array' then (
                select '[' || coalesce(string_agg(e::text, ',' order by n), '') || ']'
                from json_array_elements(m.value) with ordinality as entry (e, n)
                where (e ->> field.member = any (erased)) is not true)
            else m.value::text end, ',' order by m.n) || '}'
        from json_each(gaia.readable_json(payload)) with ordinality as m (key, value, n));
end $$;

-- Whether a job is erased, or `gaia forget` is about to erase it. Ask this before you store its texts without locking it.
create or replace function gaia.is_erased(j gaia.job) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    if j.erased or j.subject is null and j.people is null then
        return coalesce(j.erased, false);
    end if;
    return gaia.erased_among(gaia.people_in(j.type, j.payload) || j.subject) <> '{}';
end $$;

-- Whether a payload repeats that of an erased job. Apart from erased people, both must be the same. If nothing is left of the job,
-- nothing can be compared, and any payload is a repeat. It runs with the owner's rights, for every role that can enqueue.
create or replace function gaia.repeats_erased(the_type text, stored text, given text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    if stored = '{}' then
        return true;
    end if;
    stored := gaia.without_erased(the_type, null, stored);
    given := gaia.without_erased(the_type, null, given);
    return stored is null or coalesce(gaia.readable_json(stored)::jsonb = gaia.readable_json(given)::jsonb, false);
exception when data_exception or program_limit_exceeded then
    -- jsonb cannot store every number.
    return coalesce(stored = given, false);
end $$;

create or replace function gaia.without_messages(errors jsonb) returns jsonb
language sql immutable as $$
    select coalesce(jsonb_agg(e || '{"message": "(erased)"}' order by n), '[]')
    from jsonb_array_elements(errors) with ordinality as error (e, n)
$$;

-- A job that goes on for others can still run with its old payload, because the handler gets that of the message. So the ledger keeps
-- no text that its attempts write.
create or replace function gaia.screen_attempt() returns trigger
language plpgsql as $$
begin
    new.output := case when new.output is not null then 'null' end;
    new.progress := new.progress - 'note';
    new.errors := gaia.without_messages(new.errors);
    return new;
end $$;
create or replace trigger job_attempt before update of output, progress on gaia.job
for each row when (old.erased and old.state = 'running') execute function gaia.screen_attempt();

-- Removes the texts of an erased job from its log, its steps, its signals and the steps that have called it.
create or replace function gaia.erase_steps(j gaia.job) returns void
language plpgsql as $$
begin
    delete from gaia.job_log where key = j.key and subsystem = j.subsystem;
    update gaia.step set state = 'erased', output = null
    where key = j.key and subsystem = j.subsystem and state = 'succeeded' and output <> 'null';
    update gaia.step set output = gaia.erased_output(state, output)
    where key = j.key and subsystem = j.subsystem and output <> gaia.erased_output(state, output);
    update gaia.signal set payload = null where key = j.key and subsystem = j.subsystem and payload <> 'null';
    if j.is_called then
        update gaia.step set output = gaia.erased_output(state, output)
        where child_key = j.key and child_subsystem = j.subsystem and output <> gaia.erased_output(state, output);
    end if;
end $$;

-- What a call keeps of the output or the error of an erased job.
create or replace function gaia.erased_output(step_state text, output text) returns text
language sql immutable as $$
    select case step_state when 'failed' then (output::jsonb || '{"message": "(erased)"}')::text else 'null' end
$$;

-- A schedule loses the entries of erased people, and is refused if it is for nobody else.
create or replace function gaia.screen_schedule() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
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

-- Notes whom a job declares, and removes those who are erased. A job that is for others too goes on without them. Any other is
-- cancelled unless it has succeeded, so that nobody can retry it. It runs with the owner's rights, for every role that can enqueue.
create or replace function gaia.screen_job() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    people text[];
    rest text;
begin
    -- Its errors stay when retention removes its details, so an erasure must still find it.
    if new.details_removed and not old.details_removed then
        return new;
    end if;
    people := gaia.people_in(new.type, new.payload);
    -- After that, only an erasure writes the payload. Nothing is left in it for other people.
    if new.details_removed or gaia.erased_among(people || new.subject) <> '{}'
        -- A claim compares this row with the stored one, which `gaia forget` finds by itself. The lock keeps retention from deleting it.
        and (tg_op = 'UPDATE' or not exists (select from gaia.job where subsystem = new.subsystem and key = new.key for no key update))
    then
        rest := case when not new.details_removed then gaia.without_erased(new.type, new.subject, new.payload) end;
        people := gaia.people_in(new.type, rest);
        new.erased := true;
        new.payload := coalesce(rest, '{}');
        -- The dispatcher must still check a job from SQL that goes on.
        new.payload_hash := case when rest is null or new.payload_hash is not null then sha256(convert_to(new.payload, 'UTF8')) end;
        new.output := case when new.output is not null then 'null' end;
        new.progress := null;
        new.errors := gaia.without_messages(new.errors);
        -- A request to cancel a job can come before the job.
        if tg_op = 'INSERT' then
            update gaia.cancellation set reason = '(erased)' where subsystem = new.subsystem and key = new.key;
        end if;
        if rest is null then
            new.subject := null;
            new.producer := null;
            -- A group is often named after its person. The job's row in the backlog keeps the name until it has left its group.
            new.group_name := null;
            new.group_skips := false;
            new.debounce := null;
            new.debounce_max := null;
            -- So is a run. A request to cancel it loses the name with the last job that has it.
            update gaia.run_cancellation set run = null, reason = '(erased)'
            where hash = gaia.run_hash(new.run) and not exists (
                select from gaia.job j where j.run = new.run and j.subsystem || '/' || j.key <> new.subsystem || '/' || new.key);
            new.run := null;
        end if;
        if rest is null and new.state <> 'succeeded' then
            new.attempt := case when tg_op = 'UPDATE' then new.attempt else 0 end;
            new := gaia.cancel_erased(new);
        end if;
    end if;
    new.people := null;
    if people is not null then
        new.people := (select array_agg(hashtextextended(id, 0)) from unnest(people) id);
    end if;
    return new;
end $$;

-- The condition lists the declared types, so that other jobs without a subject do not call the function.
create or replace function gaia.watch_people() returns void
language plpgsql as $$
begin
    execute format(
        'create or replace trigger job_people before insert or update of payload on gaia.job for each row
        when (new.subject is not null or new.type = any (%L::text[])) execute function gaia.screen_job()',
        array(select type from gaia.person_field order by type));
end $$;
select gaia.watch_people();

-- Declares that jobs of a type name a person in a member of their payload, or in that member of each entry of a list. It holds for
-- jobs that are written from now on. Only the owner of the schema can call it.
--   select gaia.declare_people('shop.ship.v1', 'customer', list => 'parcels');
create or replace function gaia.declare_people(type text, member text, list text default null) returns void
language sql as $$
    insert into gaia.person_field values ($1, $2, $3) on conflict on constraint person_field_pkey do update set member = $2, list = $3;
    select gaia.watch_people();
$$;

-- Erases a person from some of their jobs, and returns how many. Jobs that another transaction has locked are left out.
create or replace function gaia.erase_jobs(id text, jobs_max integer) returns integer
language plpgsql set enable_seqscan = off set enable_bitmapscan = on set jit = off as $$
declare
    subsystems text[];
    keys text[];
    states text[];
begin
    if gaia.erased_among(array[id]) = '{}' then
        raise exception 'the erasure was lifted while it ran; start it again' using errcode = 'object_not_in_prerequisite_state';
    end if;
    select array_agg(subsystem), array_agg(key), array_agg(state) into subsystems, keys, states
    from (
        select subsystem, key, state from gaia.job
        where subject in (id, 'user:' || id) or people && array[hashtextextended(id, 0), hashtextextended('user:' || id, 0)]
        limit jobs_max
        for no key update skip locked
    ) j;
    with erased as (
        -- A replaced job has the result of another job, and that job's people.
        update gaia.job j
        set payload = j.payload, people = null, output = case when j.replaced_by is null or j.output is null then j.output else 'null' end
        from unnest(subsystems, keys, states) as o (subsystem, key, state)
        where j.subsystem = o.subsystem and j.key = o.key
        returning j.subsystem, j.key, j.state, o.state as old_state, j.replaced_by is not null and j.is_called as is_copied
    ), calls as (
        update gaia.step s set output = gaia.erased_output(s.state, s.output)
        from erased e
        where e.is_copied and s.child_key = e.key and s.child_subsystem = e.subsystem and s.output <> gaia.erased_output(s.state, s.output)
    ), ended as materialized (
        select * from erased where state = 'cancelled' and old_state in ('scheduled', 'queued', 'running', 'retrying')
    ), answers as (
        insert into gaia.scheduled_job (subsystem, key, due_at, reason) select subsystem, key, now(), 'answer' from ended
        on conflict (subsystem, key) do update set due_at = now(), reason = 'answer', worker = null, epoch = null
    ), cancellations as (
        -- This stops a running handler, and replaces the reason of an earlier request.
        insert into gaia.cancellation (subsystem, key, reason)
        select subsystem, key, '(erased)' from erased e
        where (state, old_state) = ('cancelled', 'running')
           or exists (select from gaia.cancellation c where c.subsystem = e.subsystem and c.key = e.key offset 0)
        on conflict (subsystem, key) do update set reason = excluded.reason, requested_at = now(), ended_job = false
    ), failures as (
        delete from gaia.discarded_job d using erased e where d.subsystem = e.subsystem and d.key = e.key and e.state = 'cancelled'
    )
    update gaia.discarded_job d set message = '(erased)', host = '', fingerprint = gaia.fingerprint(d.type, d.code, '', '(erased)')
    from erased e where d.subsystem = e.subsystem and d.key = e.key and e.state = 'discarded';
    return coalesce(cardinality(keys), 0);
end $$;

-- Follows gaia.erase_jobs, in a transaction of its own: it takes the lock of the subsystem's backlog. Settles some rows of the person's
-- ended jobs, and returns how many. When none is left, it deletes what the backlog has about them as a subject.
create or replace function gaia.erase_from_backlog(the_subsystem text, id text, jobs_max integer) returns integer
language plpgsql as $$
declare
    subjects constant text[] := array[id, 'user:' || id];
    names constant text[] := array(select gaia.limit_name(the_subsystem, null, s) from unnest(subjects) s);
    keys text[];
    has_unfinished boolean;
begin
    -- No index has these rows, so they are found before the lock is taken.
    select (array_agg(key) filter (where has_ended))[:jobs_max], bool_or(not has_ended) into keys, has_unfinished
    from (
        select key, not exists (
            select from gaia.job j where j.subsystem = b.subsystem and j.key = b.key and j.finished_at is null offset 0) as has_ended
        from gaia.backlog b where subsystem = the_subsystem and subject = any (subjects)
    ) b;
    perform gaia.lock_backlog(the_subsystem);
    if keys is not null then
        perform gaia.settle(the_subsystem, keys, null, true);
        -- A taken row stays until its handler has stopped, so that the next job of its group does not start before that.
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

revoke execute on function
    gaia.erased_among, gaia.without_erased, gaia.is_erased, gaia.screen_attempt, gaia.erase_steps, gaia.screen_schedule,
    gaia.screen_job, gaia.watch_people, gaia.declare_people, gaia.erase_jobs, gaia.erase_from_backlog
from public;
