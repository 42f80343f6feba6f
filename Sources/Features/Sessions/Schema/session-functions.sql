-- The triggers that keep the tables of sessions in step, and what pull workers and lessons read about a task.

create or replace function gaia.store_session() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    if gaia.zone_time(now(), coalesce(new.profile ->> 'zone', 'UTC')) is null then
        raise exception 'there is no time zone ''%''; use a name such as Europe/Berlin', new.profile ->> 'zone' using errcode = 'GA006';
    end if;
    delete from gaia.preference where worker = new.worker;
    insert into gaia.session values (new.worker, gaia.texts_of(new.profile -> 'capabilities'))
    on conflict (worker) do update set capabilities = excluded.capabilities;
    insert into gaia.preference (worker, lesson, starts, ends, zone)
    select new.worker, h ->> 'lesson', (h ->> 'from')::time, (h ->> 'to')::time, new.profile ->> 'zone'
    from jsonb_array_elements(new.profile -> 'hours') h
    union all
    select new.worker, new.profile ->> 'lesson', null, null, null where new.profile ->> 'lesson' is not null;
    return null;
end $$;
create or replace trigger session_profile after insert or update of profile on gaia.pull_worker
for each row execute function gaia.store_session();

create or replace function gaia.delete_preferences() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    delete from gaia.preference where worker = new.id;
    return null;
end $$;
create or replace trigger session_gone after update of state on gaia.worker
for each row when (new.state = 'gone' and new.mode = 'remote') execute function gaia.delete_preferences();

-- Events about sessions. They are written with the change that they report, so a repeated request adds none. Nothing can be erased from
-- their stream, so they have no text that a person or a model wrote.
create or replace function gaia.publish_session_event(event text, session gaia.worker, details jsonb default '{}') returns void
language plpgsql as $$
begin
    -- Not mandatory: without the feature 'live', a fleet can have no queue for them.
    insert into gaia.outbox (topic, type, is_mandatory, subject, data)
    values (event, event, false, coalesce(details ->> 'key', session.name),
        jsonb_strip_nulls(jsonb_build_object('session', session.name, 'session_id', session.id) || details));
end $$;

-- Each epoch of a session begins with one event, and ends with one.
create or replace function gaia.announce_session() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    was_session constant boolean := coalesce(old.state <> 'gone' and 'session' = any (old.subsystems), false);
    is_session constant boolean := new.state <> 'gone' and 'session' = any (new.subsystems);
begin
    if was_session and is_session and new.epoch = old.epoch then
        return null;
    end if;
    -- A session has left if it has ended its lease itself (`SQL.releaseWorker`), or now serves only other subsystems.
    if was_session and (new.lease_until = new.gone_at or new.epoch = old.epoch) then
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

-- Each claim of a task begins with one event, and ends with one, whoever ends it.
create or replace function gaia.announce_task() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    -- The lesson of a person's task could name that person.
    task constant jsonb := jsonb_build_object(
        'type', new.type, 'key', new.key, 'lesson', (select lesson from gaia.task where key = new.key and new.subject is null));
begin
    if old.state = 'running' then
        perform gaia.publish_session_event('session.task-ended', w, task || jsonb_build_object(
            'attempt', old.attempt, 'state', case when new.state = 'running' then 'queued' else new.state end))
        from gaia.worker w where w.id = old.worker;
    end if;
    if new.state = 'running' then
        perform gaia.publish_session_event('session.task-taken', w, task || jsonb_build_object('attempt', new.attempt))
        from gaia.worker w where w.id = new.worker;
    end if;
    return null;
end $$;
create or replace trigger job_task_announced after update of state on gaia.job
for each row when (
    new.subsystem = 'session' and 'running' in (old.state, new.state) and (new.state <> old.state or new.token <> old.token))
execute function gaia.announce_task();

-- The different texts of a JSON list, sorted.
create or replace function gaia.texts_of(list jsonb) returns text[]
language plpgsql immutable as $$
begin
    return array(select distinct left(t, 300) from jsonb_array_elements_text(nullif(list, 'null')) t where t is not null order by 1);
end $$;

-- Paths and all directories above them.
create or replace function gaia.path_prefixes(paths text[]) returns text[]
language plpgsql immutable as $$
begin
    return array(
        select distinct array_to_string(parts[:n], '/') || '/'
        from unnest(paths) p, string_to_array(p, '/') parts, generate_series(1, cardinality(parts) - 1) n);
end $$;

-- The same text for paths that differ only in case or Unicode form. Those are one file on macOS.
create or replace function gaia.fold_path(path text) returns text
language plpgsql immutable as $$
begin
    if octet_length(path) = length(path) then
        return upper(path collate "C");
    end if;
    -- Some letters have two capitals, and some have two small forms.
    begin
        path := upper(lower(normalize(path, nfd) collate pg_catalog."und-x-icu"));
    exception when undefined_object then
        -- The server was built without ICU.
        path := upper(lower(normalize(path, nfd)));
    end;
    -- It can have grown, and must fit into an index.
    return rtrim(left(normalize(path, nfc), 600), '/') || '/';
end $$;

-- Refuses an invalid task in gaia.enqueue. `SessionTask` has the same rules for the other entrances.
create or replace function gaia.check_task() returns trigger
language plpgsql as $$
declare
    task constant jsonb := new.payload;
    flaw text;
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
                when jsonb_typeof(e) <> 'string' then format('%L must be a list of strings', name)
                when length(t) not between 1 and length_max or t ~ '[\x01-\x1f\x7f]'
                    then format('%L must have 1 to %s characters, and no control characters', name, length_max)
                when name <> 'paths' then null
                when t ~ '(^|/)\.\.(/|$)|[*\\]'
                    then format('the path ''%s'' has ''..'', ''*'' or ''\''; name a file or directory, such as src/parser', t)
                when cardinality(array_remove(array_remove(string_to_array(t, '/'), ''), '.')) > 20
                    then format('the path ''%s'' has more than 20 parts; name a directory above it', t) end)
            from jsonb_array_elements('[]' || value) e, lateral (select e #>> '{}') as entry (t)) end)
    into flaw
    from jsonb_each(task) as given (name, value)
    left join (values
        ('title', 'string', 200), ('instructions', 'string', null), ('lesson', 'string', 100), ('capabilities', 'array', 100),
        ('paths', 'array', 300), ('estimate_minutes', 'number', null)) as known (name, kind, length_max) using (name);
    if flaw is not null or task ->> 'title' is null then
        raise exception 'the payload is not valid for %: %', new.type, coalesce(flaw, '''title'' is missing')
            using errcode = 'invalid_parameter_value', hint = 'docs/how-to/sessions.md lists the members of a task';
    end if;
    return null;
end $$;
create or replace trigger job_task_checked after insert on gaia.job
for each row when (new.type = 'session.task.v1' and new.payload_hash is null and new.producer = 'sql' and not new.erased)
execute function gaia.check_task();

-- Reads a payload. `./src/` and `src` become the same path. The title is null if the payload is not a task: `gaia web` checks new
-- tasks, but an operator can retry one with another payload.
create or replace function gaia.task_of(payload text, out task gaia.task)
language plpgsql immutable as $$
declare
    members jsonb;
begin
    -- Instructions can have the character 0, and jsonb cannot.
    members := regexp_replace(payload, '(\\\\)|\\u0000', '\1', 'g');
    task.lesson := left(members ->> 'lesson', 100);
    task.capabilities := gaia.texts_of(members -> 'capabilities');
    task.paths := array(
        select distinct regexp_replace('/' || p || '/', '/(\.?/)+', '/', 'g') from unnest(gaia.texts_of(members -> 'paths')) p);
    task.title := members ->> 'title';
exception when data_exception then
    task := null;
end $$;

-- Discards a task that no session has had. Its row is locked by gaia.admit.
create or replace function gaia.refuse_task(the_key text, code text, message text) returns void
language plpgsql as $$
begin
    perform gaia.end_job(subsystem, key, 'discarded', gaia.new_error('permanent', code, message))
    from gaia.job where subsystem = 'session' and key = the_key and finished_at is null and state <> 'running';
end $$;

-- Follows a row of the backlog. It runs under the lock of the backlog, except for a row that is 'new'.
create or replace function gaia.follow_task() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    is_arriving constant boolean := coalesce(old.state, 'new') in ('new', 'blocked') and new.state in ('ready', 'behind');
    job gaia.job;
    task gaia.task;
    ready gaia.ready_task;
begin
    if old.state = 'ready' then
        with gone as (delete from gaia.ready_task where key = old.key returning paths)
        insert into gaia.used_path select unnest(paths), old.key from gone where new.state = 'taken';
    elsif old.state = 'taken' then
        delete from gaia.used_path where key = old.key;
        -- A slot is free now, and maybe a path.
        perform pg_notify('gaia_backlog', 'session') from gaia.ready_task order by bucket limit 1;
    end if;
    if (is_arriving or new.state = 'ready') is not true then
        return null;
    end if;

    select * into job from gaia.job where subsystem = 'session' and key = new.key;
    task := gaia.task_of(job.payload);
    -- The job is not locked, so an erasure may be removing this payload.
    if task.title is not null and not gaia.is_erased(job) then
        insert into gaia.task as t values (new.key, task.lesson, task.title, task.capabilities, task.paths)
        on conflict (key) do update
        set lesson = excluded.lesson, title = excluded.title, capabilities = excluded.capabilities, paths = excluded.paths;
    end if;
    if is_arriving and task.title is null then
        perform gaia.refuse_task(new.key, 'task.invalid', 'the payload is not a task; docs/how-to/sessions.md lists its members');
    -- A closed lesson refuses new tasks. Those that wait already, or that a session has had, go on.
    elsif is_arriving and job.claimed_at is null and exists (select from gaia.lesson l where l.name = task.lesson and l.closed) then
        perform gaia.refuse_task(
            new.key, 'lesson.closed', format('the lesson ''%s'' is closed; ''gaia lesson open'' opens it again', task.lesson));
    end if;
    if new.state = 'ready' then
        task.paths := array(select distinct gaia.fold_path(p) from unnest(task.paths) p);
        insert into gaia.ready_task (key, bucket, priority, lesson, capabilities, last_worker, subject, paths, prefixes, since, turn)
        select new.key, encode(substr(sha256(convert_to(b::text || (task.paths = '{}'), 'UTF8')), 1, 16), 'hex')::uuid, b.*,
            new.subject, task.paths, gaia.path_prefixes(task.paths),
            coalesce(case when old.state = 'behind' then now() end, job.retried_at, job.due_at, job.not_before, job.created_at, now()),
            new.turn
        from (
            select new.priority, task.lesson, coalesce(task.capabilities, '{}'),
                case when old.state is distinct from 'limited' and gaia.epoch_lives(job.worker, job.epoch) then job.worker end
        ) b
        returning * into ready;
        update gaia.task_cursor c set since = ready.since, turn = ready.turn
        where c.bucket = ready.bucket and (c.since, c.turn) > (ready.since, ready.turn)
          and not (c.paths && ready.prefixes or gaia.path_prefixes(c.paths) && ready.paths);
    end if;
    return null;
end $$;
create or replace trigger task_added after insert on gaia.backlog
for each row when (new.subsystem = 'session' and new.state <> 'new') execute function gaia.follow_task();
create or replace trigger task_moved after update on gaia.backlog
for each row when (new.subsystem = 'session' and new.state <> old.state) execute function gaia.follow_task();
create or replace trigger task_removed after delete on gaia.backlog
for each row when (old.subsystem = 'session') execute function gaia.follow_task();

create or replace function gaia.delete_task() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    delete from gaia.task where key = old.key;
    return null;
end $$;
create or replace trigger job_task after delete on gaia.job
for each row when (old.subsystem = 'session') execute function gaia.delete_task();
create or replace trigger job_task_erased after update of payload on gaia.job
for each row when (new.subsystem = 'session' and new.erased and new.finished_at is not null) execute function gaia.delete_task();

-- What a claim and the list of sessions say about a task.
create or replace function gaia.own_details(the_key text) returns jsonb
language plpgsql stable as $$
begin
    return (
        select jsonb_build_object('title', title, 'lesson', lesson, 'notes', notes,
            'paths', array(select coalesce(nullif(btrim(p, '/'), ''), '.') from unnest(paths) p order by 1))
        from gaia.task where key = the_key);
end $$;

-- Adds a note to a task, unless it repeats the last one. A task keeps its last 20 notes.
create or replace function gaia.own_note(the_key text, the_worker bigint, note text) returns void
language plpgsql as $$
begin
    if note <> '' then
        update gaia.task t
        set notes = case when jsonb_array_length(t.notes) < 20 then t.notes else t.notes - 0 end || n.entry
        from (select jsonb_build_object('session', w.name, 'note', note) as entry from gaia.worker w where w.id = the_worker) n
        where t.key = the_key and t.notes -> -1 is distinct from n.entry;
    end if;
end $$;

-- Stores a session's question with the tasks that it has now, and later the answer. A task keeps 50; those without an answer go first.
create or replace function gaia.store_question() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    if new.question = old.question then
        update gaia.task_question set answer = new.answer where worker = new.worker;
        return null;
    end if;
    -- Tasks before their questions, as in an erasure.
    perform from gaia.task where key = any (array(select key from gaia.task_question where worker = new.worker)) order by key for key share;
    update gaia.task_question set worker = null where worker = new.worker;
    with asked as (
        insert into gaia.task_question (key, session, question, worker)
        select t.key, w.name, new.question, w.id
        from gaia.worker w
        cross join lateral (select subsystem, key from gaia.pull_claim where worker = w.id and epoch = w.epoch offset 0) c
        cross join lateral (select key from gaia.task where key = c.key and c.subsystem = 'session' for key share) t
        where w.id = new.worker and new.question is not null
        returning key
    )
    delete from gaia.task_question
    where ctid = any (array(
        select q.ctid
        from asked a, lateral (select ctid from gaia.task_question where key = a.key order by answer is null, number desc offset 49) q));
    return null;
end $$;
create or replace trigger session_question after update of question, answer on gaia.pull_worker
for each row when ((new.question, new.answer) is distinct from (old.question, old.answer)) execute function gaia.store_question();

-- The member `summary` of an output, or else the whole output.
create or replace function gaia.summary_of(output text) returns text
language plpgsql immutable as $$
begin
    return coalesce(gaia.readable_json(output) ->> 'summary', nullif(output, 'null'));
exception when data_exception or program_limit_exceeded then
    -- PostgreSQL cannot read all valid JSON.
    return output;
end $$;

-- `Briefing` in openapi.json. It is bounded, so that it does not fill a model's context.
create or replace function gaia.own_briefing(the_key text, readable text[]) returns json
language plpgsql stable as $$
begin
    return json_build_object(
        'questions', array(
            select json_build_object('session', session, 'question', question, 'answer', answer)
            from gaia.task_question where key = the_key order by number),
        'upstream', array(
            select json_strip_nulls(json_build_object(
                'id', d.upstream_subsystem || '/' || d.upstream_key, 'state', u.state,
                'title', (select title from gaia.task where key = d.upstream_key and d.upstream_subsystem = 'session'),
                'summary', left(u.summary, 4000) || case when length(u.summary) > 4000 then '…' else '' end))
            from (
                select * from gaia.dependency where subsystem = 'session' and key = the_key and not is_call
                order by upstream_subsystem, upstream_key limit 50
            ) d
            left join lateral (
                select state, case when not gaia.names_job(readable, type, subsystem) then '(hidden: it needs the grant read:' || type || ')'
                    when state <> 'succeeded' then errors -> -1 ->> 'message'
                    when details_removed then '(retention has removed its output)' else gaia.summary_of(output) end as summary
                from gaia.job where subsystem = d.upstream_subsystem and key = d.upstream_key offset 0
            ) u on true),
        'upstream_omitted', (
            select greatest(count(*) - 50, 0) from gaia.dependency where subsystem = 'session' and key = the_key and not is_call));
end $$;

-- How far each task is. A task is stuck if it cannot go on without a person.
create or replace view gaia.task_stage as
select t.key, t.lesson, t.title, j.priority, j.finished_at is not null as has_ended,
    exists (select from gaia.cancellation c where c.subsystem = 'session' and c.key = t.key) as is_cancelling,
    case when j.state = 'succeeded' then 'done'
        when j.state = 'discarded' then 'discarded'
        when j.state = 'cancelled' then 'cancelled'
        when s.reason is not null then 'stuck'
        when j.state = 'running' then 'running'
        else 'waiting' end as stage,
    coalesce(s.reason, case when j.state = 'running' then (select w.name from gaia.worker w where w.id = j.worker)
        else j.errors -> -1 ->> 'message' end, '') as detail
from gaia.task t
join gaia.job j on j.subsystem = 'session' and j.key = t.key
cross join lateral (
    select case j.state
        when 'indeterminate' then 'it may have taken effect; find out, then resolve or retry it'
        when 'running' then (
            select format('%s waits for a person', w.name) from gaia.live_pull_worker w
            where w.id = j.worker and w.status = 'waiting')
        when 'queued' then (select jsonb_object_agg(b.bucket, b.reason) from gaia.stuck_bucket b)
            ->> (select r.bucket::text from gaia.ready_task r where r.key = t.key)
        end as reason
    offset 0
) s;

revoke execute on function
    gaia.store_session, gaia.delete_preferences, gaia.refuse_task, gaia.follow_task, gaia.delete_task, gaia.own_note,
    gaia.check_task, gaia.store_question, gaia.publish_session_event, gaia.announce_session, gaia.announce_task
from public;
