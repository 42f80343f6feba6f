-- Who is erased, and what is left of a payload without them. screening.functions.sql applies that to jobs.
--
-- A job can be repeated after its payload was erased, or removed by retention. The last functions recognise such a repeat.

-- Returns those of the given people who are erased. Call it in each transaction that stores personal data. It takes a shared lock ("GAIE"
-- in ASCII), so that `gaia forget` can wait for the transactions that checked just before the erasure. It runs with the
-- owner's rights, so that an application can call it without a right on the table.
create or replace function gaia.erased_among(ids text[]) returns text[]
language plpgsql security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan as $$
begin
    perform pg_advisory_xact_lock_shared(1195460933, 0);
    return array(
        select person from unnest(ids) person
        -- The principal user:ID is the same person as ID.
        where (
            select count(*) > 0 from gaia.erased_person
            where hash in (gaia.text_hash(person), case when starts_with(person, 'user:') then gaia.text_hash(substr(person, 6)) end)));
end $$;

-- Declares which payload field of a job type has a person's id, so that an erasure finds those jobs. With `list`, the field is in each
-- entry of that array. It applies to jobs that are written from now on.
--   select gaia.declare_people('shop.ship.v1', 'customer', list => 'parcels');
create or replace function gaia.declare_people(type text, member text, list text default null) returns void
language sql as $$
    insert into gaia.person_field values ($1, $2, $3) on conflict on constraint person_field_pkey do update set member = $2, list = $3
$$;

-- Returns the ids of the people in a payload, from the field that gaia.person_field names. Null if there are none, or the shape is wrong.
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
            select array_agg(distinct person)
            from (
                select gaia.readable_json(payload) ->> field.member where field.list is null
                union all
                select entry ->> field.member from json_array_elements(gaia.readable_json(payload) -> field.list) entry
                where field.list is not null
            ) declared (person)
            where person is not null);
    exception when data_exception or program_limit_exceeded then
        return null;
    end;
end $$;

-- Returns ids in the form that gaia.job_people has them.
create or replace function gaia.person_hashes(ids text[]) returns bigint[]
language plpgsql immutable strict as $$
begin
    return (select array_agg(hashtextextended(person, 0)) from unnest(ids) person);
end $$;

-- Removes the entries of erased people from a payload. Returns null if the job's subject is erased, or all people in the payload are.
create or replace function gaia.without_erased(the_type text, subject text, payload text) returns text
language plpgsql as $$
declare
    people constant pg_catalog.text[] := gaia.people_in(the_type, payload);
    erased constant pg_catalog.text[] := gaia.erased_among(people || subject);
    field gaia.person_field;
begin
    if erased = '{}' then
        return payload;
    elsif subject = any (erased) or people <@ erased then
        return null;
    end if;
    select * into field from gaia.person_field where type = the_type;
    return (
        select '{' || string_agg(to_json(key) || ':' || case when key = field.list and json_typeof(value) = 'array' then (
                select '[' || coalesce(string_agg(entry::text, ',' order by position), '') || ']'
                from json_array_elements(member.value) with ordinality as list (entry, position)
                where (entry ->> field.member = any (erased)) is not true)
            else value::text end, ',' order by number) || '}'
        from json_each(gaia.readable_json(payload)) with ordinality as member (key, value, number));
end $$;

-- Whether a job is erased, or `gaia forget` is about to erase it. Check this before you store text for a job that you have not locked.
create or replace function gaia.is_erased(job gaia.job) returns boolean
language plpgsql as $$
begin
    if job.erased or job.subject is null and job.is_plain is not false then
        return coalesce(job.erased, false);
    elsif job.subject is null then
        if not exists (select from gaia.job_people where key = job.key and subsystem = job.subsystem) then
            return false;
        end if;
    end if;
    return gaia.erased_among(gaia.people_in(job.type, job.payload) || job.subject) <> '{}';
end $$;

-- Returns what a step may keep of an erased job's result: an error without its message, or JSON null in place of an output.
create or replace function gaia.erased_output(step_state text, output text) returns text
language sql immutable as $$
    select case when step_state in ('failed', 'retrying', 'unstorable') then (output::jsonb || '{"message": "(erased)"}')::text
        else 'null' end
$$;

-- Whether the payload `given` matches the `stored` payload of an erased job, ignoring erased people. If nothing is left of the stored
-- payload, any payload matches.
create or replace function gaia.repeats_erased(the_type text, stored text, given text) returns boolean
language plpgsql as $$
begin
    if stored = '{}' then
        return true;
    end if;
    stored := gaia.without_erased(the_type, null, stored);
    given := gaia.without_erased(the_type, null, given);
    return stored is null or coalesce(gaia.readable_json(stored)::jsonb = gaia.readable_json(given)::jsonb, false);
exception when data_exception or program_limit_exceeded then
    -- jsonb cannot store some numbers, such as huge ones. In that case, compare the payloads as text.
    return coalesce(stored = given, false);
end $$;

-- Hashes a payload so that spacing and key order do not matter. If jsonb cannot store the payload, or would expand a number to thousands
-- of digits, we hash the plain text instead.
create or replace function gaia.content_hash(payload text) returns bytea
language plpgsql immutable strict as $$
declare
    string constant pg_catalog.text := '"(?:[^"\\]|\\.)*"';
    huge_exponent constant pg_catalog.text := '[eE][-+]?0*[1-9][0-9]{3}';
    content pg_catalog.text := payload;
begin
    if payload !~ huge_exponent or regexp_replace(payload, string, '', 'g') !~ huge_exponent then
        content := payload::jsonb::text;
        -- jsonb keeps the zeros at the end of a fraction, so 1.50 and 1.5 would differ.
        if content ~ '\.[0-9]*0[],}]' then
            content := regexp_replace(content, '(' || string || ')|(?:(\.[0-9]*[1-9])|\.)0+([],}])', '\1\2\3', 'g');
        end if;
    end if;
    return gaia.text_hash(content);
exception when data_exception or program_limit_exceeded then
    return gaia.text_hash(payload);
end $$;

-- Retention has removed a job's payload, and kept only its `hash`. Returns whether the payload `given` matches it. For an erased job, we
-- ignore the entries of erased people.
create or replace function gaia.repeats_removed(the_type text, is_erased boolean, hash bytea, given text) returns boolean
language plpgsql as $$
begin
    if is_erased then
        return coalesce(hash in (sha256('{}'), gaia.content_hash(gaia.without_erased(the_type, null, given))), false);
    end if;
    return coalesce(hash in (gaia.content_hash(given), gaia.text_hash(given)), false);
end $$;
