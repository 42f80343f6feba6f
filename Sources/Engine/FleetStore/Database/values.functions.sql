-- How times, JSON and commands are written.

-- A time inside a JSON document, in the form of all other times. PostgreSQL would write it in the session's time zone.
create or replace function gaia.time_text(moment timestamptz) returns text
language sql stable as $$ select to_char(moment at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') $$;

-- A time in a cursor, and back.
create or replace function gaia.microseconds(moment timestamptz) returns bigint
language sql stable as $$ select (extract(epoch from moment) * 1000000)::bigint $$;
create or replace function gaia.moment(microseconds bigint) returns timestamptz
language sql stable as $$ select timestamptz 'epoch' + microseconds * interval '1 microsecond' $$;

-- Programs send and read durations as milliseconds.
create or replace function gaia.from_ms(milliseconds double precision) returns interval
language sql immutable as $$ select milliseconds * interval '1 millisecond' $$;
create or replace function gaia.to_ms(span interval) returns bigint
language sql immutable as $$ select (extract(epoch from span) * 1000)::bigint $$;

create or replace function gaia.text_hash(value text) returns bytea
language sql stable as $$ select sha256(convert_to(value, 'UTF8')) $$;

-- The last of a job's errors, as its result shows it.
create or replace function gaia.result_error(errors jsonb) returns jsonb
language sql immutable as $$ select (errors -> -1) - array['at', 'lost'] $$;

-- A command that a person can paste into a shell. It puts one quoted word at each %s, as `ShellCommand` does in Swift.
create or replace function gaia.shell_command(template text, variadic words text[]) returns text
language sql immutable as $$
    select string_agg(case
        when word is null then part
        when word ~ '^[A-Za-z0-9/._:@][A-Za-z0-9/._:@-]*$' and word not like '%.' then part || word
        else case when word not like '-%' then part when part ~ ' --[a-z-]+ $' then rtrim(part) || '=' else part || '-- ' end
            || '''' || replace(word, '''', E'''\\''''') || '''' end, '' order by number)
    from unnest(string_to_array(template, '%s'), words) with ordinality as piece (part, word, number)
$$;

-- Null if one of them is.
create or replace function gaia.is_same_json(one text, other text) returns boolean
language plpgsql immutable strict as $$
begin
    if one = other then
        return true;
    end if;
    return one::jsonb = other::jsonb;
exception when data_exception or program_limit_exceeded then
    return false;
end $$;
