-- Job types that the fleet knows. Workers report them when they start, and they stay known after the workers are gone. So jobs
-- that wait for a worker can be reported, and a job that no worker can run is refused before it is enqueued.

-- A subsystem is a family of types with its own queues.
create table gaia.subsystem (
    name text primary key,
    since timestamptz not null default now()
);

-- A type that a worker has, or had, a handler for.
create table gaia.job_type (
    name text primary key check (
        name ~ '^[a-z][a-z0-9-]*(\.[a-z][a-z0-9-]*)*\.v[0-9]+$' and length(name) <= 120
        and length(split_part(name, '.', 1)) <= 40 and split_part(name, '.', 1) <> 'urgent'),
    summary text not null,
    -- The JSON Schema of its payload.
    schema text not null,
    attempts_max integer not null,
    -- The time limit of one attempt.
    timeout_ms bigint not null,
    -- False if its effect must not be repeated.
    repeatable boolean not null,
    -- When a worker last reported something different from this row.
    changed_at timestamptz not null default now()
);

-- The subsystems of a worker are known as soon as it registers, even if it does not report its types.
create function gaia.note_subsystems() returns trigger
language plpgsql as $$
begin
    insert into gaia.subsystem (name) select s from unnest(new.subsystems) s order by s on conflict do nothing;
    return null;
end
$$;
create trigger worker_subsystems after insert on gaia.worker
for each row execute function gaia.note_subsystems();
revoke execute on function gaia.note_subsystems from public;

-- Whether the fleet accepts jobs of this type. A subsystem without known types accepts any type. `KnownTypes` in the program
-- follows the same rule. This function and the next run with the owner's rights, since a role that can enqueue need not read
-- these tables.
create function gaia.takes(the_type text) returns boolean
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
    select exists (select from gaia.job_type t where t.name = the_type)
        or exists (select from gaia.subsystem s where s.name = split_part(the_type, '.', 1))
        and not exists (select from gaia.job_type t where split_part(t.name, '.', 1) = split_part(the_type, '.', 1))
$$;

-- Why the fleet does not accept a type, and the known type with the most similar name (Levenshtein distance).
create function gaia.type_refusal(the_type text, out cause text, out hint text)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
    the_subsystem constant text := split_part(the_type, '.', 1);
    is_subsystem_known constant boolean := exists (select from gaia.subsystem s where s.name = the_subsystem);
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
        else format(
            'Start a worker that serves it, or declare its queues: gaia topology apply --subsystem %s', the_subsystem) end;
end
$$;
