-- Which subsystems and job types the fleet accepts.

-- The subsystems that have queues.
create or replace view gaia.known_subsystem as select name, mode from gaia.subsystem where since is not null;

-- The subsystems of a worker are known as soon as it registers, even if it does not report its types.
create or replace function gaia.note_subsystems() returns trigger
language plpgsql as $$
begin
    insert into gaia.subsystem (name)
    select distinct s from unnest(new.subsystems) s where not exists (select from gaia.known_subsystem where name = s) order by s
    on conflict (name) do update set since = now();
    return null;
end
$$;
create or replace trigger worker_subsystems after insert on gaia.worker
for each row execute function gaia.note_subsystems();

-- Whether the fleet accepts jobs of this type. A subsystem without known types accepts any type. `KnownTypes` in the program
-- follows the same rule. This function and the next two run with the owner's rights, since a role that can enqueue need not read
-- these tables.
create or replace function gaia.takes(the_type text) returns boolean
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
    return exists (select from gaia.job_type t where t.name = the_type)
        or exists (select from gaia.known_subsystem s where s.name = split_part(the_type, '.', 1))
        and not exists (select from gaia.job_type t where split_part(t.name, '.', 1) = split_part(the_type, '.', 1));
end $$;

-- Whether a subsystem is in the mode 'fair'.
create or replace function gaia.is_fair(the_subsystem text) returns boolean
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
    return exists (select from gaia.subsystem where name = the_subsystem and mode = 'fair');
end $$;

-- Why the fleet does not accept a type, and the known type with the most similar name (Levenshtein distance).
create or replace function gaia.type_refusal(the_type text, out cause text, out hint text)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
    the_subsystem constant text := split_part(the_type, '.', 1);
    is_subsystem_known constant boolean := exists (select from gaia.known_subsystem s where s.name = the_subsystem);
    -- A name that differs in more characters is not a typing error.
    fewest integer := least(3, length(the_type) / 4) + 1;
    closest text;
    candidate text;
    previous integer[];
    present integer[];
begin
    for candidate in
        select t.name from gaia.job_type t
        where abs(length(t.name) - length(the_type)) < fewest
        order by t.name collate "C"
        limit 200
    loop
        previous := array(select generate_series(0, length(the_type)));
        for i in 1..length(candidate) loop
            present := array[i];
            for j in 1..length(the_type) loop
                present := present || least(
                    previous[j + 1] + 1, present[j] + 1,
                    previous[j] + (substr(candidate, i, 1) <> substr(the_type, j, 1))::integer);
            end loop;
            previous := present;
            -- The distance can only grow from here.
            exit when (select min(x) from unnest(present) x) >= fewest;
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
        else 'Start a Swift worker that serves it, or add it for workers in other languages: '
            || gaia.shell_command('gaia subsystem add %s --pull', the_subsystem) end;
end
$$;

-- Whether a live worker runs jobs of this type. A worker that reports no types of a subsystem that it serves takes all of them.
create or replace function gaia.is_served(the_type text) returns boolean
language sql stable as $$
    select exists (
        select from gaia.worker w, split_part(the_type, '.', 1) as subsystem
        where w.state = 'live' and w.lease_until > now() and w.mode <> 'intake' and subsystem = any (w.subsystems)
          and (w.types ? the_type or not exists (select from jsonb_object_keys(w.types) t where starts_with(t, subsystem || '.'))))
$$;

revoke execute on function gaia.note_subsystems from public;
