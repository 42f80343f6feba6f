-- Which subsystems and job types the fleet accepts.

-- The subsystems that have queues.
create or replace view gaia.known_subsystem as select name, mode from gaia.subsystem where since is not null;

-- Adds a worker's subsystems to the known ones as soon as it registers, even if it does not report its types.
create or replace function gaia.note_subsystems() returns trigger
language plpgsql as $$
begin
    insert into gaia.subsystem (name)
    select distinct served from unnest(new.subsystems) served
    where not exists (select from gaia.known_subsystem where name = served) order by served
    on conflict (name) do update set since = now();
    return null;
end $$;
create or replace trigger worker_subsystems after insert on gaia.worker
for each row execute function gaia.note_subsystems();

-- Whether the fleet accepts jobs of this type. A subsystem without known types accepts any type. `KnownTypes` in the program
-- follows the same rule.
create or replace function gaia.takes(the_type text) returns boolean
language plpgsql stable as $$
begin
    -- Most types are known. In one statement, PostgreSQL would set up the other lookups for them too.
    perform from gaia.job_type where name = the_type;
    if found then
        return true;
    end if;
    return exists (select from gaia.known_subsystem where name = split_part(the_type, '.', 1))
        and not exists (select from gaia.job_type where split_part(name, '.', 1) = split_part(the_type, '.', 1));
end $$;

-- Whether a subsystem is in the mode 'fair'.
create or replace function gaia.is_fair(the_subsystem text) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.subsystem where name = the_subsystem and mode = 'fair');
end $$;

-- Explains why the fleet does not accept a type. The hint suggests the known type with the most similar name (by Levenshtein distance).
create or replace function gaia.type_refusal(the_type text, out cause text, out hint text)
language plpgsql stable as $$
declare
    the_subsystem constant pg_catalog.text := split_part(the_type, '.', 1);
    is_subsystem_known constant boolean := exists (select from gaia.known_subsystem where name = the_subsystem);
    -- The smallest distance so far. It starts at the distance from which a name is too different to be a typing error.
    fewest integer := least(3, length(the_type) / 4) + 1;
    closest pg_catalog.text;
    candidate pg_catalog.text;
    -- Two rows of the Levenshtein table: the distances from a prefix of the candidate to each prefix of the type.
    previous integer[];
    present integer[];
begin
    for candidate in
        select name from gaia.job_type where abs(length(name) - length(the_type)) < fewest order by name collate "C" limit 200
    loop
        previous := array(select generate_series(0, length(the_type)));
        for candidate_end in 1..length(candidate) loop
            present := array[candidate_end];
            for type_end in 1..length(the_type) loop
                present := present || least(
                    previous[type_end + 1] + 1, present[type_end] + 1,
                    previous[type_end] + (substr(candidate, candidate_end, 1) <> substr(the_type, type_end, 1))::integer);
            end loop;
            previous := present;
            -- The smallest distance in a row never falls in later rows. So we stop once this candidate cannot beat the best one.
            exit when fewest <= all (present);
        end loop;
        if previous[length(the_type) + 1] < fewest then
            fewest := previous[length(the_type) + 1];
            closest := candidate;
        end if;
    end loop;
    cause := case when is_subsystem_known then format('no worker has a handler for ''%s''', the_type)
        else format('no queue takes ''%s'': there is no subsystem ''%s''', the_type, the_subsystem) end;
    hint := case
        when closest is not null then format('Did you mean %s?', closest)
        when is_subsystem_known then
            '''gaia types'' lists the known types; a new type is known once a worker that has its handler has started'
        else 'Start a worker that serves it, or add it now for workers in other languages: '
            || gaia.shell_command('gaia subsystem add %s --pull', the_subsystem) end;
end $$;

-- The schemas that the fleet remembers for a type. `since` is when a worker first had one, in milliseconds since 1970. A schema without a
-- time is older than those with one, and gets a negative number that keeps its order.
create or replace function gaia.type_schemas(stored gaia.job_type) returns table (schema text, since bigint)
language sql stable as $$
    select schema, coalesce((stored.schema_times ->> encode(gaia.text_hash(schema), 'hex'))::bigint, -place)
    from unnest(stored.schema || stored.earlier_schemas) with ordinality as known (schema, place)
$$;

-- The column schema_times after a worker with this schema has started. A schema that has run before keeps its time, so that a rollback
-- does not count as a release that has removed members.
create or replace function gaia.schema_times_after(stored gaia.job_type, started text) returns jsonb
language sql stable as $$
    select jsonb_build_object(encode(gaia.text_hash(started), 'hex'), greatest(max(since) + 1, (extract(epoch from now()) * 1000)::bigint))
        || jsonb_object_agg(encode(gaia.text_hash(schema), 'hex'), since)
    from gaia.type_schemas(stored)
$$;

-- The column rolled_back after a worker with this schema has started. If the schema has run before, all later ones are rolled back. One
-- of those loses the mark when a worker starts with it again, as the new workers of a rolling deploy do.
create or replace function gaia.rolled_back_after(stored gaia.job_type, started text) returns bytea[]
language sql stable as $$
    select coalesce(array_agg(gaia.text_hash(schema)), '{}') from gaia.type_schemas(stored)
    where schema <> started and (gaia.text_hash(schema) = any (stored.rolled_back)
        or since > (select since from gaia.type_schemas(stored) where schema = started))
$$;
