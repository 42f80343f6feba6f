-- The triggers that keep the tables of sessions in step.
--
-- Seven of them are on tables of the engine. None is on a statement that claims or completes a job. They use the tables of this feature
-- only for rows of the subsystem 'session', so a failure in those tables affects no other job.

-- Stores the capabilities and preferences of a session that registers.
create or replace function gaia.store_session() returns trigger
language plpgsql as $$
begin
    if gaia.zone_time(now(), coalesce(new.profile ->> 'zone', 'UTC')) is null then
        raise exception 'there is no time zone ''%''; use a name such as Europe/Berlin', new.profile ->> 'zone' using errcode = 'GA006';
    elsif not new.profile -> 'subsystems' ? 'session' then
        return null;
    end if;
    delete from gaia.preference where worker = new.worker;
    delete from gaia.capability where worker = new.worker;
    insert into gaia.session values (new.worker, gaia.texts_of(new.profile -> 'capabilities'))
    on conflict (worker) do update set capabilities = excluded.capabilities;
    insert into gaia.capability (worker, name) select new.worker, unnest(gaia.texts_of(new.profile -> 'capabilities'));
    insert into gaia.preference (worker, lesson, starts, ends, zone)
    select new.worker, hours ->> 'lesson', (hours ->> 'from')::time, (hours ->> 'to')::time, coalesce(new.profile ->> 'zone', 'UTC')
    from jsonb_array_elements(new.profile -> 'hours') hours
    union all
    select new.worker, new.profile ->> 'lesson', null, null, null where new.profile ->> 'lesson' is not null;
    return null;
end $$;
create or replace trigger session_profile after insert or update of profile on gaia.pull_worker
for each row execute function gaia.store_session();

-- Adds an event about a session. It commits with the change that it reports, so a repeated request adds no event. Nothing can be erased
-- from the stream of events, so they have no text that a person or a model wrote.
create or replace function gaia.publish_session_event(event text, session gaia.worker, details jsonb default '{}') returns void
language plpgsql as $$
begin
    -- The event is not mandatory, because a fleet without the feature 'live' may have no queue for it.
    insert into gaia.outbox (topic, type, is_mandatory, subject, data)
    values (event, event, false, coalesce(details ->> 'key', session.name),
        jsonb_strip_nulls(jsonb_build_object('session', session.name, 'session_id', session.id) || details));
end $$;

-- Each epoch of a session begins with one event, and ends with one. The leader runs this when it ends an epoch, so it must use no table of
-- this feature.
create or replace function gaia.announce_session() returns trigger
language plpgsql as $$
declare
    was_session constant boolean := coalesce(old.state <> 'gone' and 'session' = any (old.subsystems), false);
    is_session constant boolean := new.state <> 'gone' and 'session' = any (new.subsystems);
begin
    if was_session and is_session and new.epoch = old.epoch then
        return null;
    end if;
    -- A session has left if it has ended its lease itself (`SQL.releaseWorker`), or now serves only other subsystems.
    if was_session and (new.gone_reason = 'left' or new.epoch = old.epoch) then
        perform gaia.publish_session_event('session.left', old);
    elsif was_session then
        perform gaia.publish_session_event('session.lost', old);
    end if;
    if is_session then
        perform gaia.publish_session_event('session.registered', new);
    end if;
    return null;
end $$;
create or replace trigger session_announced after insert or update of state, epoch, subsystems on gaia.worker
for each row when (new.mode = 'remote') execute function gaia.announce_session();

-- Adds an event for each of these tasks that was just claimed. gaia.follow_task adds the event for the end of the claim.
create or replace function gaia.announce_tasks(keys text[]) returns void
language plpgsql as $$
declare
    claim gaia.task_claim;
begin
    for claim in
        insert into gaia.task_claim (key, worker, details)
        select job.key, job.worker, jsonb_build_object('type', job.type, 'key', job.key, 'attempt', job.attempt,
            -- The lesson of a person's task could name that person.
            'lesson', (select lesson from gaia.task where key = job.key and job.subject is null))
        from unnest(keys) as given (key), gaia.job_by_key('session', given.key) job
        on conflict do nothing
        returning *
    loop
        perform gaia.publish_session_event('session.task-taken', worker, claim.details) from gaia.worker where id = claim.worker;
    end loop;
end $$;

-- The different texts of a JSON list, sorted.
create or replace function gaia.texts_of(list jsonb) returns text[]
language plpgsql immutable as $$
begin
    return array(
        select distinct left(entry, 300) from jsonb_array_elements_text(nullif(list, 'null')) entry where entry is not null order by 1);
end $$;

-- Paths and all directories above them.
create or replace function gaia.path_prefixes(paths text[]) returns text[]
language plpgsql immutable as $$
begin
    return array(
        select distinct array_to_string(parts[:depth], '/') || '/'
        from unnest(paths) path, string_to_array(path, '/') parts, generate_series(1, cardinality(parts) - 1) depth);
end $$;

-- On macOS, paths that differ only in case or Unicode form are one file. This returns the same text for all of them.
create or replace function gaia.fold_path(path text) returns text
language plpgsql immutable as $$
begin
    if octet_length(path) = length(path) then
        return upper(path collate "C");
    end if;
    -- Some letters have two capitals, and some have two small forms. So it takes both conversions.
    begin
        path := upper(lower(normalize(path, nfd) collate pg_catalog."und-x-icu"));
    exception when undefined_object then
        -- The server was built without ICU.
        path := upper(lower(normalize(path, nfd)));
    end;
    -- The path can have grown, and must still fit into an index.
    return rtrim(left(normalize(path, nfc), 600), '/') || '/';
end $$;

-- What is wrong with the payload of a task, or null. `SessionTask` has the same rules for the tasks that arrive as messages.
create or replace function gaia.task_flaw(task jsonb) returns text
language plpgsql immutable as $$
declare
    flaw pg_catalog.text;
begin
    select min(case
        when name = 'priority' then '''priority'' is an option of the job; give it beside the payload'
        when kind is null then format('%L is not a member of a task', left(name, 100))
        when value = 'null' then null
        when jsonb_typeof(value) <> kind then format('%L must be a JSON %s', name, kind)
        when kind = 'number' then case when value::numeric not between 1 and 10080 or value::numeric % 1 <> 0
            then format('%L must be a whole number from 1 to 10080', name) end
        when jsonb_array_length('[]' || value) > 100 then format('%L can have at most 100 entries', name)
        when length_max is not null then (
            select min(case
                when jsonb_typeof(element) <> 'string' then format('%L must be a list of strings', name)
                when length(entry) not between 1 and length_max or entry ~ '[\x01-\x1f\x7f]'
                    then format('%L must have 1 to %s characters, and no control characters', name, length_max)
                when name <> 'paths' then null
                when entry ~ '(^|/)\.\.(/|$)|[*\\]'
                    then format('the path ''%s'' has ''..'', ''*'' or ''\''; name a file or directory, such as src/parser', entry)
                when cardinality(array_remove(array_remove(string_to_array(entry, '/'), ''), '.')) > 20
                    then format('the path ''%s'' has more than 20 parts; name a directory above it', entry) end)
            from jsonb_array_elements('[]' || value) element, lateral (select element #>> '{}') as unquoted (entry)) end)
    into flaw
    from jsonb_each(task) as given (name, value)
    left join (values
        ('title', 'string', 200), ('instructions', 'string', null), ('lesson', 'string', 100), ('capabilities', 'array', 100),
        ('paths', 'array', 300), ('estimate_minutes', 'number', null)) as known (name, kind, length_max) using (name);
    return coalesce(flaw, case when task ->> 'title' is null then '''title'' is missing' end);
end $$;

-- Makes gaia.enqueue fail for an invalid task. gaia.enqueue schedules each new job, so the trigger can be on gaia.scheduled_job. On
-- gaia.job, PostgreSQL would prepare its condition for every claim of a plain job.
create or replace function gaia.check_task() returns trigger
language plpgsql as $$
declare
    flaw constant text := (
        select gaia.task_flaw(payload::jsonb) from gaia.job_by_key('session', new.key)
        where type = 'session.task.v1' and split_part(producer, ' ', 1) = 'sql' and not is_normalised and created_at = now()
          and not erased);
begin
    if flaw is not null then
        raise exception 'the payload is not valid for session.task.v1: %', flaw
            using errcode = 'invalid_parameter_value', hint = 'docs/how-to/sessions.md lists the members of a task';
    end if;
    return null;
end $$;
create or replace trigger task_checked after insert on gaia.scheduled_job
for each row when (new.subsystem = 'session') execute function gaia.check_task();

-- Reads the payload of a job. `./src/` and `src` become the same path. The title is null if the job is not a valid task. Not every job has
-- been checked before: a Swift handler can enqueue one, and an operator can retry one with another payload.
create or replace function gaia.task_of(job gaia.job, out task gaia.task)
language plpgsql immutable as $$
declare
    members pg_catalog.jsonb;
begin
    -- Instructions can have the character 0, and jsonb cannot. So we replace it with another control character.
    members := replace(replace(job.payload, '\\', '\u005c'), '\u0000', '\u0001');
    if job.type <> 'session.task.v1' or gaia.task_flaw(members) is not null then
        return;
    end if;
    task.lesson := members ->> 'lesson';
    task.capabilities := gaia.texts_of(members -> 'capabilities');
    task.paths := array(
        select distinct regexp_replace('/' || path || '/', '/(\.?/)+', '/', 'g') from unnest(gaia.texts_of(members -> 'paths')) path);
    task.title := members ->> 'title';
exception when data_exception then
    task := null;
end $$;

-- Discards a task that is entering the backlog. gaia.admit has locked its job.
create or replace function gaia.refuse_task(the_key text, code text, message text) returns void
language plpgsql as $$
begin
    perform gaia.end_job(subsystem, key, 'discarded', gaia.new_error('permanent', code, message))
    from gaia.job where subsystem = 'session' and key = the_key and finished_at is null and state <> 'running';
end $$;

-- Adds a row to gaia.ready_task. If a cursor points past the new task although the task does not wait for its paths, the cursor moves back.
create or replace function gaia.add_ready_task(entry gaia.backlog, task gaia.task, first_due timestamptz, given_back_by bigint) returns void
language plpgsql as $$
declare
    folded constant pg_catalog.text[] := array(select distinct gaia.fold_path(path) from unnest(task.paths) path);
    needed constant pg_catalog.text[] := coalesce(task.capabilities, '{}');
    hash constant pg_catalog.bytea := gaia.text_hash(row(entry.priority, task.lesson, needed, given_back_by)::text || (folded = '{}'));
    ready gaia.ready_task;
begin
    insert into gaia.ready_task (
        key, bucket, priority, lesson, capabilities, last_worker, subject, paths, prefixes, since, turn, must_run_alone)
    values (
        entry.key, encode(substr(hash, 1, 16), 'hex')::uuid, entry.priority, task.lesson, needed, given_back_by, entry.subject, folded,
        gaia.path_prefixes(folded), first_due, entry.turn, entry.must_run_alone)
    returning * into ready;
    update gaia.task_cursor set since = ready.since, turn = ready.turn
    where bucket = ready.bucket and (since, turn) > (ready.since, ready.turn)
      and not (paths && ready.prefixes or gaia.path_prefixes(paths) && ready.paths);
end $$;

-- Updates the tables of this feature when a task enters the backlog, changes its state there, or leaves it. The backlog is locked.
create or replace function gaia.follow_task() returns trigger
language plpgsql as $$
declare
    is_arriving constant boolean := coalesce(old.state, 'new') in ('new', 'blocked') and new.state in ('ready', 'behind');
    claim gaia.task_claim;
    stored gaia.job;
    parsed gaia.task;
begin
    if new.state = old.state then
        return null;
    elsif old.state = 'ready' then
        with gone as (delete from gaia.ready_task where key = old.key returning paths)
        insert into gaia.used_path select unnest(paths), old.key from gone where new.state = 'taken';
        perform gaia.advance_lane(old);
    elsif old.state = 'taken' then
        delete from gaia.used_path where key = old.key;
        delete from gaia.task_claim where key = old.key returning * into claim;
        -- The receipt has the state in which the attempt ended. Without one, the job of a lost session can still be 'running' until its
        -- next claim.
        perform gaia.publish_session_event('session.task-ended', session, claim.details || jsonb_build_object(
            'state', coalesce(
                (select state from gaia.pull_receipt
                 where key = old.key and subsystem = 'session' and worker = claim.worker and at >= old.taken_at order by at desc limit 1),
                case job.state when 'running' then 'queued' else job.state end)))
        from gaia.worker session, gaia.job_by_key('session', old.key) job where session.id = claim.worker;
        -- A slot is free now, and maybe a path. If any task is ready, tell the waiting sessions.
        perform pg_notify('gaia_backlog', 'session') from gaia.ready_task order by bucket limit 1;
    end if;
    if (is_arriving or new.state = 'ready') is not true then
        return null;
    end if;

    select * into stored from gaia.job where subsystem = 'session' and key = new.key;
    parsed := gaia.task_of(stored);
    -- The job is not locked, so an erasure may be removing this payload.
    if parsed.title is not null and not gaia.is_erased(stored) then
        insert into gaia.task values (new.key, parsed.lesson, parsed.title, parsed.capabilities, parsed.paths)
        on conflict (key) do update
        set lesson = excluded.lesson, title = excluded.title, capabilities = excluded.capabilities, paths = excluded.paths;
    end if;
    if is_arriving and parsed.title is null then
        perform gaia.refuse_task(new.key, 'task.invalid', 'the payload is not a task; docs/how-to/sessions.md lists its members');
    -- A closed lesson refuses new tasks. Those that wait already, or that a session has had, go on.
    elsif is_arriving and stored.claimed_at is null and exists (select from gaia.lesson where name = parsed.lesson and closed) then
        perform gaia.refuse_task(
            new.key, 'lesson.closed', format('the lesson ''%s'' is closed; ''gaia lesson open'' opens it again', parsed.lesson));
    end if;
    if new.state = 'ready' then
        perform gaia.add_ready_task(
            new, parsed,
            coalesce(case old.state when 'behind' then now() end,
                stored.retried_at, stored.due_at, stored.not_before, stored.created_at, now()),
            case when old.state is distinct from 'limited' and gaia.epoch_lives(stored.worker, stored.epoch) then stored.worker end);
    end if;
    return null;
end $$;
-- An application inserts a row as 'new' without the lock of the backlog.
create or replace trigger task_added after insert on gaia.backlog
for each row when (new.subsystem = 'session' and new.state <> 'new') execute function gaia.follow_task();
create or replace trigger task_moved after update of state or delete on gaia.backlog
for each row when (old.subsystem = 'session') execute function gaia.follow_task();

-- Deletes the texts of a task when its job is erased. Its questions also go when retention removes its details, and when a retry changes
-- its payload: the answers were given for other work.
create or replace function gaia.delete_task() returns trigger
language plpgsql as $$
begin
    -- An erasure first empties the payload, and cancels the job in a later statement.
    if new.erased and (new.finished_at is not null or (gaia.task_of(new)).title is null) then
        delete from gaia.task where key = old.key;
    elsif new.details_removed or new.retried_at is distinct from old.retried_at and new.payload is distinct from old.payload then
        delete from gaia.task_question where key = old.key;
    end if;
    return null;
end $$;
create or replace trigger job_task after update of payload on gaia.job
for each row when (old.subsystem = 'session') execute function gaia.delete_task();

-- A task gets a new idempotency key when a retry repeats its success, for example. The answers were given for the earlier work.
create or replace function gaia.delete_revised_questions() returns trigger
language plpgsql as $$
begin
    if new.revisions -> '' is distinct from old.revisions -> '' then
        delete from gaia.task_question where key = new.key;
    end if;
    return null;
end $$;
create or replace trigger task_revised after insert or update of revisions on gaia.job_revision
for each row when (new.subsystem = 'session') execute function gaia.delete_revised_questions();

-- Deletes the tasks of deleted jobs. This runs once for each statement, because a row trigger would make PostgreSQL fetch each deleted job.
create or replace function gaia.tasks_deleted() returns trigger
language plpgsql set enable_seqscan = off set jit = off as $$
declare
    keys constant pg_catalog.text[] := array(select key from gone where subsystem = 'session');
begin
    if keys <> '{}' then
        delete from gaia.task where key = any (keys);
    end if;
    return null;
end $$;
create or replace trigger tasks_deleted after delete on gaia.job referencing old table as gone
for each statement execute function gaia.tasks_deleted();
