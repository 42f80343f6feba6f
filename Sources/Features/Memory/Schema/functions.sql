-- Memories of users, with their words and vectors (docs/how-to/memory.md).
--
-- Each change first locks its row of gaia.memory_user, so the changes of one user run one after another. The functions raise errors
-- with the SQLSTATE GM and an HTTP status, such as GM404. No message contains the text of a memory.

-- Whether a memory passes the filters. A filter that is null passes all.
create or replace function gaia.memory_passes(
    m gaia.memory, type text, tags text[], session text, since timestamptz, until timestamptz, replaced boolean
) returns boolean
language sql immutable as $$
    select (m.type = type and m.tags @> tags and m.session = session and m.happened_at >= since and m.happened_at < until
        and (replaced or m.ended_at is null)) is not false
$$;

create or replace function gaia.memory_document(m gaia.memory) returns json
language sql stable set timezone = 'UTC' as $$
    select json_build_object(
        'id', m.id, 'user', (select name from gaia.memory_user where id = m.owner), 'type', m.type, 'content', m.content,
        'tags', m.tags, 'metadata', m.metadata, 'session', nullif(m.session, ''), 'source', nullif(m.source, ''),
        'language', m.language, 'created_at', m.created_at, 'updated_at', m.updated_at, 'ended_at', m.ended_at,
        'happened_at', m.happened_at, 'replaced_by', m.replaced_by, 'access_count', m.access_count, 'accessed_at', m.accessed_at)
$$;

-- Notes that a job has the text of these memories. Returns those that still exist: the job must drop the others.
create or replace function gaia.memory_note_job(the_key text, the_owner bigint, ids bigint[]) returns bigint[]
language plpgsql as $$
begin
    perform from gaia.memory_user where id = the_owner for key share;
    if not found then
        return '{}';
    end if;
    -- Each new row removes two whose jobs have aged out, so the table follows the ledger.
    delete from gaia.memory_job n
    where n.key = any (array(
            select key from gaia.memory_job where owner = the_owner order by created_at limit 2 for update skip locked))
      and not exists (select from gaia.job_by_key('memory', n.key));
    insert into gaia.memory_job as n (key, owner, memories) values (the_key, the_owner, ids)
    on conflict (key) do update set owner = the_owner, memories = n.memories || ids, created_at = now();
    return array(select id from gaia.memory where id = any (ids));
end $$;

-- What a memory counts towards the quota. The constant is for the rest of its row.
create or replace function gaia.memory_bytes(m gaia.memory) returns integer
language sql stable as $$
    select 200 + octet_length(concat(m.content, m.metadata, m.type, m.session, m.source, array_to_string(m.tags, ',')))
$$;

create or replace function gaia.memory_count_usage() returns trigger
language plpgsql as $$
begin
    insert into gaia.memory_usage as t
    values (old.principal, coalesce(new.memories, 0) - old.memories, coalesce(new.bytes, 0) - old.bytes)
    on conflict (principal) do update set memories = t.memories + excluded.memories, bytes = t.bytes + excluded.bytes;
    -- A principal can be the id of a person, so it must not outlast its memories.
    delete from gaia.memory_usage where principal = old.principal and bytes <= 0;
    return null;
end $$;
create or replace trigger memory_usage after update of memories, bytes or delete on gaia.memory_user
for each row execute function gaia.memory_count_usage();

-- Call it after a change has been counted. The trigger has locked the row, so changes that run at once cannot all slip through.
create or replace function gaia.memory_check_quota(the_principal text, memories_max bigint, bytes_max bigint) returns void
language plpgsql as $$
begin
    if exists (select from gaia.memory_usage where principal = the_principal and (memories > memories_max or bytes > bytes_max)) then
        raise exception 'your quota is % memories and % bytes; delete some%', memories_max, bytes_max,
            case when the_principal like 'user:%' then '' else ', or raise memory.per_principal and memory.principal_bytes' end
            using errcode = 'GM403';
    end if;
end $$;

-- A deletion must also stop the jobs that are still in the broker. We do not know their keys, so its request to cancel has a hash of what
-- they would store as its key. Retention keeps such a request until the queue has been read past it. A null stands for any value.
create or replace function gaia.memory_deletion_key(
    the_principal text, the_user text, the_type text, the_content text, the_time timestamptz) returns text
language sql stable as $$
    select 'deleted/' || encode(sha256(convert_to(
        json_build_array(the_principal, the_user, the_type, the_content, extract(epoch from the_time))::text, 'UTF8')), 'hex')
$$;

-- Whether a job was sent before its user, or the memory that it would store, was deleted.
create or replace function gaia.memory_is_late(
    the_key text, the_principal text, the_user text, the_type text, the_content text, the_time timestamptz) returns boolean
language sql stable as $$
    select exists (
        select from gaia.job_by_key('memory', the_key) job,
            unnest(array[
                gaia.memory_deletion_key(the_principal, the_user, null, null, null),
                gaia.memory_deletion_key(the_principal, the_user, the_type, the_content, the_time)]) as deleted (key),
            gaia.cancellation_by_key('memory', deleted.key) deletion
        -- The AMQP property `timestamp` has whole seconds, so such a job can have been sent until the end of that second.
        where deletion.requested_at > least(job.created_at, nullif(job.queued_at, '-infinity')
            + case when job.queued_at = date_trunc('second', job.queued_at) then interval '1 second' else interval '0' end))
$$;

-- Cancels such a job and removes its text, as the deletion would have done. Returns whether the job is one.
create or replace function gaia.memory_drop_if_late(
    the_key text, the_principal text, the_user text, the_type text, the_content text, the_time timestamptz) returns boolean
language plpgsql as $$
begin
    if not gaia.memory_is_late(the_key, the_principal, the_user, the_type, the_content, the_time) then
        return false;
    end if;
    perform gaia.cancel('memory', the_key, 'its memory was deleted');
    perform gaia.memory_blank_jobs(array[the_key]);
    return true;
end $$;

-- The payload stays valid and we keep a hash of the original, so that a repeat of the job still gets an answer and runs nothing.
create or replace function gaia.memory_blank_jobs(keys text[]) returns void
language plpgsql as $$
begin
    with blanked as (
        update gaia.job
        set payload = '{"content":"(deleted)","query":"(deleted)","user":"(deleted)"}',
            payload_hash = coalesce(payload_hash, case when is_normalised then gaia.text_hash(payload) end),
            output = case when output is not null then '{"deleted":true}' end
        -- An erased job is empty already, and its repeats are compared with what is left of its payload.
        where subsystem = 'memory' and key = any (keys) and not erased and not details_removed
        returning key
    )
    select array_agg(key) into keys from blanked;
    -- gaia.job_people still lists these jobs under their user.
    if keys is not null then
        perform gaia.screen_jobs(array_fill('memory'::text, array[cardinality(keys)]), keys);
    end if;
end $$;

-- Stores a memory, unless the user has a current one with the same type and text, and with the same time if that is given.
create or replace function gaia.memory_add(
    the_principal text, the_user text, the_type text, the_content text, the_language text, the_tags text[], the_metadata json,
    the_session text, the_source text, replaces bigint, memories_max integer, job_key text,
    quota_memories bigint, quota_bytes bigint, the_time timestamptz, out document json, out is_new boolean)
language plpgsql as $$
declare
    hash constant bytea := sha256(convert_to(the_content, 'UTF8'));
    u gaia.memory_user;
    m gaia.memory;
    old gaia.memory;
    stems text[];
begin
    if not exists (select from pg_ts_config where cfgname = the_language and pg_ts_config_is_visible(oid)) then
        raise exception 'the database cannot stem this language; use one of: %',
            (select string_agg(cfgname, ', ' order by cfgname) from pg_ts_config where pg_ts_config_is_visible(oid))
            using errcode = 'GM422';
    end if;
    if gaia.erased_among(array[the_user, substring(the_principal from '^user:.*')]) <> '{}' then
        raise exception 'this user is erased; to store memories again: gaia forget ID --lift' using errcode = 'GM409';
    end if;
    -- A job can run after its token was removed. Nobody could read or delete its memory.
    if exists (select from gaia.removed_token where principal = the_principal) then
        raise exception 'the token that would own this memory was removed; store it with another token' using errcode = 'GM409';
    end if;
    loop
        select * into u from gaia.memory_user where principal = the_principal and name = the_user for no key update;
        exit when found;
        insert into gaia.memory_user (principal, name) values (the_principal, the_user) on conflict do nothing;
    end loop;
    -- An earlier attempt of this job may have stored it, and since then it may have been changed or replaced.
    select k.* into m
    from gaia.memory_job n
    join gaia.job_by_key('memory', n.key) j on j.created_at <= n.created_at
    join gaia.memory k on k.id = n.memories[1]
    where n.key = job_key and n.owner = u.id;
    if found then
        select gaia.memory_document(m), false into document, is_new;
        return;
    end if;
    if job_key is not null and gaia.memory_is_late(job_key, the_principal, the_user, the_type, the_content, the_time) then
        raise exception 'this job was sent before its memory was deleted' using errcode = 'GM409';
    end if;

    select * into m from gaia.memory
    where owner = u.id and content_hash = hash and type = the_type and ended_at is null and (happened_at = the_time) is not false;
    is_new := not found;
    if is_new then
        if u.memories >= memories_max then
            raise exception 'the user has % memories; delete some, or raise memory.per_user', u.memories using errcode = 'GM409';
        end if;
        stems := gaia.memory_words(u.id, the_language, the_content);
        insert into gaia.memory (owner, length, type, session, tags, language, source, metadata, content, content_hash, words, happened_at)
        values (
            u.id, cardinality(stems), the_type, the_session, the_tags, the_language, the_source, the_metadata, the_content, hash,
            stems, coalesce(the_time, now()))
        returning * into m;
        insert into gaia.memory_pending (model, memory) select id, m.id from gaia.memory_model;
        update gaia.memory_user
        set memories = memories + 1, bytes = greatest(bytes, 1000) + gaia.memory_bytes(m),
            languages = array_remove(languages, the_language) || the_language
        where id = u.id;
        perform gaia.memory_check_quota(the_principal, quota_memories, quota_bytes);
    end if;

    if replaces <> m.id then
        select * into old from gaia.memory where id = replaces and owner = u.id;
        if not found then
            raise exception 'this user has no memory %; check ''replaces''', replaces using errcode = 'GM404';
        elsif old.replaced_by <> m.id then
            raise exception 'memory % was already replaced by %; replace that one', replaces, old.replaced_by
                using errcode = 'GM409';
        end if;
        update gaia.memory set replaced_by = m.id where owner = u.id and ended_at is not null and replaced_by = replaces;
        update gaia.memory set replaced_by = m.id, ended_at = coalesce(ended_at, greatest(happened_at, coalesce(the_time, now())))
        where id = replaces;
    end if;
    if job_key is not null then
        perform gaia.memory_note_job(job_key, u.id, array[m.id]);
    end if;
    document := gaia.memory_document(m);
end $$;

-- Changes a memory. A null keeps the value. Returns null if the principal has no such memory.
create or replace function gaia.memory_change(
    the_principal text, the_id bigint, the_type text, the_content text, the_tags text[], the_metadata json, the_session text,
    the_source text, quota_memories bigint, quota_bytes bigint, the_time timestamptz) returns json
language plpgsql as $$
declare
    m gaia.memory;
    other bigint;
    old_bytes integer;
begin
    perform from gaia.memory_user
    where id = (select owner from gaia.memory where id = the_id) and principal = the_principal for no key update;
    select * into m from gaia.memory where id = the_id and found;
    if not found then
        return null;
    end if;
    old_bytes := gaia.memory_bytes(m);
    if the_content <> m.content then
        m.content := the_content;
        m.content_hash := sha256(convert_to(the_content, 'UTF8'));
        m.words := gaia.memory_words(m.owner, m.language, the_content);
        delete from gaia.memory_vector where memory = the_id;
        update gaia.memory_user set vector_removals = vector_removals + 1 where id = m.owner;
    else
        the_content := null;
    end if;
    m.type := coalesce(the_type, m.type);
    m.happened_at := coalesce(the_time, m.happened_at);
    select id into other from gaia.memory
    where owner = m.owner and content_hash = m.content_hash and type = m.type and ended_at is null and id <> the_id
      -- The same time, or none was given for either.
      and (happened_at = m.happened_at or happened_at = created_at and m.happened_at = m.created_at);
    if found and m.ended_at is null then
        raise exception 'memory % already has this type and text; delete one of them', other using errcode = 'GM409';
    end if;
    update gaia.memory
    set type = m.type, content = m.content, content_hash = m.content_hash, words = m.words, length = cardinality(m.words),
        tags = coalesce(the_tags, tags), metadata = coalesce(the_metadata, metadata), session = coalesce(the_session, session),
        source = coalesce(the_source, source), happened_at = m.happened_at, updated_at = now()
    where id = the_id
    returning * into m;
    update gaia.memory_user set bytes = bytes + gaia.memory_bytes(m) - old_bytes where id = m.owner;
    if gaia.memory_bytes(m) > old_bytes then
        perform gaia.memory_check_quota(the_principal, quota_memories, quota_bytes);
    end if;
    -- A job that is embedding the old text loses the row, so its vector is not saved.
    insert into gaia.memory_pending (model, memory)
    select id, the_id from gaia.memory_model where the_content is not null order by id
    on conflict (model, memory) do update set job = null;
    return gaia.memory_document(m);
end $$;

-- The jobs that have a user's text in their payload, although they have stored and found nothing: they wait, have failed, or have
-- found no such user. With `the_content`, only those that would store this text.
create or replace function gaia.memory_unnoted_jobs(the_principal text, the_user text, the_content text) returns setof text
language sql stable set enable_seqscan = off set enable_bitmapscan = on set jit = off as $$
    select job.key from gaia.job_people named, gaia.job_by_key(named.subsystem, named.key) job
    where people && array[hashtextextended(the_user, 0)] and named.subsystem || '' = 'memory' and state <> 'running' and not erased
      and case when subject ~ '^(user|token):' then subject else 'fleet' end = the_principal
      and the_user = any (gaia.people_in(type, payload))
      and (the_content is null or gaia.readable_json(payload) ->> 'content' = the_content)
$$;

-- Whether a job that has the text of this memory is about this memory. Another memory can have the same text, with another type or time.
create or replace function gaia.memory_is_job_for(the_key text, m gaia.memory) returns boolean
language plpgsql stable as $$
declare
    job constant gaia.job := (select j from gaia.job j where subsystem = 'memory' and key = the_key);
    given constant json := gaia.readable_json(job.payload);
begin
    if coalesce(given ->> 'type', 'fact') <> m.type
        or exists (select from gaia.memory_job where key = the_key and created_at >= job.created_at and m.id <> all (memories))
    then
        return false;
    end if;
    -- Swift rounds the time that it stores.
    return coalesce(abs(extract(epoch from (given ->> 'happened_at')::timestamptz - m.happened_at)) < 0.001, true);
exception when data_exception then
    -- A job with an invalid time can store no other memory.
    return true;
end $$;

-- Deletes one memory, or a user with all memories. Also removes their texts from the ledger. Returns the number of memories.
create or replace function gaia.memory_delete(the_principal text, the_user text, the_id bigint) returns integer
language plpgsql as $$
declare
    u gaia.memory_user;
    keys text[];
    running text;
    freed integer;
begin
    -- A job can be storing the user's first memory just now. We need a row, so that one of us waits for the other.
    insert into gaia.memory_user (principal, name) select the_principal, the_user where the_id is null on conflict do nothing;
    -- This lock also keeps new jobs from noting a memory.
    select * into u from gaia.memory_user
    where principal = the_principal and id = coalesce(
        (select owner from gaia.memory where id = the_id),
        (select id from gaia.memory_user where principal = the_principal and name = the_user))
    for update;
    -- A user without memories can still have jobs.
    if not found and the_id is not null then
        return 0;
    end if;

    -- A newer job can have the key of one that has aged out.
    keys := array(
        select n.key from gaia.memory_job n
        join gaia.job_by_key('memory', n.key) j on j.created_at <= n.created_at and not j.erased
        where n.owner = u.id and (the_id is null or the_id = any (n.memories)));
    -- A running job would write the text into its output after the deletion. It ends within milliseconds, unless its worker died.
    for round in 1..100 loop
        exit when not exists (select from gaia.job where subsystem = 'memory' and key = any (keys) and state = 'running');
        perform pg_sleep(0.02);
    end loop;
    keys := keys || array(select gaia.memory_unnoted_jobs(the_principal, the_user, null) where the_id is null)
        || array(
            select job from gaia.memory m, gaia.memory_unnoted_jobs(the_principal, u.name, m.content) job
            where m.id = the_id and gaia.memory_is_job_for(job, m));
    select min(key) filter (where state = 'running') into running
    from (select key, state from gaia.job where subsystem = 'memory' and key = any (keys) order by key for no key update) j;
    if running is not null then
        raise exception 'nothing was deleted, because the job memory/% still uses a memory; try again when it has ended', running
            using errcode = 'GM503';
    end if;
    -- A retry would store the memory again.
    perform gaia.cancel('memory', key, 'its memory was deleted')
    from gaia.job where subsystem = 'memory' and key = any (keys) and finished_at is null order by key;
    perform gaia.memory_blank_jobs(keys);
    insert into gaia.cancellation (subsystem, key, reason, ended_job)
    select 'memory', key, 'its memory was deleted', true
    from (
        select gaia.memory_deletion_key(the_principal, the_user, null, null, null) where the_id is null
        union all
        select gaia.memory_deletion_key(the_principal, u.name, m.type, m.content, given)
        from gaia.memory m, unnest(array[m.happened_at, null]) given where m.id = the_id) as deleted (key)
    on conflict (subsystem, key) do update set requested_at = now();
    -- The jobs that have called them have copies.
    perform gaia.blank_copied_results('memory', keys, '{"deleted":true}');

    if the_id is null then
        delete from gaia.memory_user where id = u.id;
        return coalesce(u.memories, 0);
    end if;
    delete from gaia.memory_job where owner = u.id and the_id = any (memories);
    delete from gaia.memory m where id = the_id returning gaia.memory_bytes(m) into freed;
    if not found then
        return 0;
    end if;
    update gaia.memory set replaced_by = null where owner = u.id and ended_at is not null and replaced_by = the_id;
    update gaia.memory_user set memories = memories - 1, bytes = bytes - freed, vector_removals = vector_removals + 1 where id = u.id;
    return 1;
end $$;

select gaia.declare_people('memory.store.v1', 'user'), gaia.declare_people('memory.search.v1', 'user');

-- Deletes some memories about a person, of any principal, or that the person has stored. Returns how many, or null if none is left.
create or replace function gaia.memory_forget(person text, memories_max integer) returns integer
language plpgsql as $$
declare
    u gaia.memory_user;
    deleted integer;
    freed bigint;
begin
    select * into u from gaia.memory_user where name = person or principal = 'user:' || person limit 1 for update;
    if not found then
        return null;
    elsif u.memories <= memories_max then
        return gaia.memory_delete(u.principal, u.name, null);
    end if;
    with gone as (
        delete from gaia.memory m where id = any (array(select id from gaia.memory where owner = u.id order by id limit memories_max))
        returning gaia.memory_bytes(m) as bytes)
    select count(*), coalesce(sum(bytes), 0) into deleted, freed from gone;
    update gaia.memory_user set memories = memories - memories_max, bytes = bytes - freed, vector_removals = vector_removals + 1
    where id = u.id;
    return deleted;
end $$;

-- Registers a model. The leader then embeds all memories with it.
create or replace function gaia.memory_add_model(the_name text, the_dimensions integer) returns void
language plpgsql as $$
begin
    if not exists (select from gaia.memory_model where name = the_name and dimensions = the_dimensions) then
        -- Waits for memories that are being stored. They have not seen the model, so they must count as older.
        lock table gaia.memory in share mode;
        insert into gaia.memory_model (name, dimensions, first_memory, backfill_below, is_ready)
        select the_name, the_dimensions, coalesce(max(id) + 1, 0), coalesce(max(id) + 1, 0), max(id) is null from gaia.memory
        on conflict do nothing;
    end if;
end $$;

-- Ends the batch of a job. `numbers` has the vectors of `ids`, one after another. Returns how many were saved.
create or replace function gaia.memory_save_vectors(job_key text, ids bigint[], numbers real[]) returns integer
language plpgsql as $$
declare
    size constant integer := cardinality(numbers) / nullif(cardinality(ids), 0);
    saved integer := 0;
    one record;
    next_version bigint;
    the_vector real[];
begin
    perform from gaia.memory_user where id = any (array(select owner from gaia.memory where id = any (ids)))
    order by id for no key update;
    for one in delete from gaia.memory_pending where job = job_key returning model, memory, array_position(ids, memory) as place loop
        continue when one.place is null;
        update gaia.memory_user set vector_version = vector_version + 1
        where id = (select owner from gaia.memory where id = one.memory)
        returning vector_version into next_version;
        continue when not found;
        the_vector := numbers[(one.place - 1) * size + 1 : one.place * size];
        insert into gaia.memory_vector (memory, owner, version, model, signs, embedding)
        select id, owner, next_version, one.model, gaia.memory_signs(the_vector), the_vector from gaia.memory where id = one.memory
        on conflict do nothing;
        saved := saved + 1;
    end loop;
    return saved;
end $$;

create or replace function gaia.memory_signs(numbers real[]) returns bit varying
language sql immutable as $$
    select array_to_string(array(select (number > 0)::integer from unnest(numbers) number), '')::bit varying
$$;

-- The leader's round: turns the memories that wait for a vector into jobs. Returns the milliseconds until the next round.
-- A model has at most 8 jobs at a time, so an outage of the service or a change of the model does not flood the queue.
create or replace function gaia.memory_tick() returns integer
language plpgsql as $$
declare
    batch_size constant integer := 32;
    jobs_max constant integer := 8;
    backfill_size constant integer := 1000;
    pause integer := 2000;
    m gaia.memory_model;
    jobs text[];
    new_key text;
begin
    for m in select * from gaia.memory_model order by id loop
        pause := least(pause, 250);
        if m.backfill_below > 0 and not exists (select from gaia.memory_pending where model = m.id offset backfill_size) then
            with older as (
                select id from gaia.memory where id < m.backfill_below order by id desc limit backfill_size
            ), added as (
                insert into gaia.memory_pending (model, memory) select m.id, id from older on conflict do nothing
            )
            update gaia.memory_model set backfill_below = (select coalesce(min(id), 0) from older) where id = m.id;
        elsif m.backfill_below = 0 and not m.is_ready then
            update gaia.memory_model set is_ready = true
            where id = m.id and not exists (select from gaia.memory_pending where model = m.id and memory < m.first_memory);
        end if;

        -- The rows of a job that was discarded or cancelled go to a new job.
        jobs := array(
            select p.job from (select distinct job, model from gaia.memory_pending where job is not null) p
            where p.model = m.id
              and (select finished_at is null from gaia.job j where j.subsystem = 'memory' and j.key = p.job));
        update gaia.memory_pending set job = null
        where ctid = any (array(
            select ctid from gaia.memory_pending where job is not null and job <> all (jobs) and model + 0 = m.id
            for update skip locked));

        for slot in cardinality(jobs) + 1 .. jobs_max loop
            new_key := 'embed-' || gen_random_uuid();
            -- New memories go first.
            update gaia.memory_pending set job = new_key
            where model = m.id and memory = any (array(
                select memory from gaia.memory_pending where model = m.id and job is null
                order by memory desc limit batch_size for update skip locked));
            exit when not found;
            perform gaia.enqueue_known('memory.embed.v1', jsonb_build_object('model', m.name, 'dimensions', m.dimensions), new_key);
            pause := 50;
        end loop;
    end loop;
    return pause;
end $$;

-- The subject of a memory job names the user whose memories it changes. `MemoryFeature` has these rules for tokens.
insert into gaia.guarded_job (scope, is_internal) values ('memory', false), ('memory.embed.v1', true)
on conflict (scope) do update set is_internal = excluded.is_internal;
