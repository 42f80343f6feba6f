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

-- Reads a payload. `./src/` and `src` become the same path. The title is null if the payload is not a task: `gaia web` checks new
-- tasks, but an operator can replay one with another payload.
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
    update gaia.job
    set state = 'discarded', token = token + 1, not_before = null, finished_at = now(),
        errors = gaia.with_error(errors, jsonb_build_object(
            'kind', 'permanent', 'code', code, 'message', message, 'attempt', attempt, 'worker', '', 'at', gaia.time_text(now())))
    where subsystem = 'session' and key = the_key and finished_at is null and state <> 'running';
    perform gaia.publish_now('session', the_key);
end $$;

-- Follows a row of the backlog. It runs under the lock of the backlog, except for a row that is 'new'.
create or replace function gaia.follow_task() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    is_arriving constant boolean := coalesce(old.state, 'new') in ('new', 'blocked') and new.state in ('ready', 'behind');
    job gaia.job;
    task gaia.task;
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
    if task.title is not null then
        insert into gaia.task as t values (new.key, task.lesson, task.title, task.capabilities, task.paths)
        on conflict (key) do update
        set lesson = excluded.lesson, title = excluded.title, capabilities = excluded.capabilities, paths = excluded.paths;
    end if;
    if is_arriving and task.title is null then
        perform gaia.refuse_task(new.key, 'task.invalid', 'the payload is not a task; docs/sessions.md lists its members');
    -- A closed lesson refuses new tasks. Those that wait already, or that a session has had, go on.
    elsif is_arriving and job.claimed_at is null and exists (select from gaia.lesson l where l.name = task.lesson and l.closed) then
        perform gaia.refuse_task(
            new.key, 'lesson.closed', format('the lesson ''%s'' is closed; ''gaia lesson open'' opens it again', task.lesson));
    end if;
    if new.state = 'ready' then
        insert into gaia.ready_task (key, bucket, priority, lesson, capabilities, last_worker, subject, paths, prefixes, since, turn)
        select new.key, encode(substr(sha256(convert_to(b::text, 'UTF8')), 1, 16), 'hex')::uuid, b.*, new.subject,
            coalesce(task.paths, '{}'), gaia.path_prefixes(task.paths),
            coalesce(case when old.state = 'behind' then now() end, job.replayed_at, job.due_at, job.not_before, job.created_at, now()),
            new.turn
        from (
            select new.priority, task.lesson, coalesce(task.capabilities, '{}'),
                case when old.state is distinct from 'limited' and gaia.epoch_lives(job.worker, job.epoch) then job.worker end
        ) b;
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
        when 'indeterminate' then 'it may have taken effect; decide with: gaia job resolve'
        when 'running' then (
            select format('%s waits for a person', w.name) from gaia.live_pull_worker w
            where w.id = j.worker and w.status = 'waiting')
        when 'queued' then (select jsonb_object_agg(b.bucket, b.reason) from gaia.stuck_bucket b)
            ->> (select r.bucket::text from gaia.ready_task r where r.key = t.key)
        end as reason
    offset 0
) s;

revoke execute on function
    gaia.store_session, gaia.delete_preferences, gaia.refuse_task, gaia.follow_task, gaia.delete_task, gaia.own_note
from public;
