-- Conversions and formats for times, JSON and shell commands.

-- Formats a time for a JSON document, always in UTC: 2025-01-31T12:00:00.000000Z. PostgreSQL would use the session's time zone.
create or replace function gaia.time_text(moment timestamptz) returns text
language sql stable as $$ select to_char(moment at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') $$;

-- These two convert a time to microseconds since 1970 and back, for pagination cursors.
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

-- Returns a job's last error for its published result, without the internal fields 'at', 'claimed_at', 'release', 'lost', 'step'
-- and 'traceback'.
create or replace function gaia.result_error(errors jsonb) returns jsonb
language sql immutable as $$ select (errors -> -1) - array['at', 'claimed_at', 'release', 'lost', 'step', 'traceback'] $$;

-- Returns the note that says why a job has succeeded without an output, or null. For example, its handler has returned NaN. The note is
-- the job's last error, and has a kind that no failure can have: see `UnstorableOutput`.
create or replace function gaia.output_error(state text, errors jsonb) returns jsonb
language sql immutable as $$ select case when state = 'succeeded' and errors -> -1 ->> 'kind' = 'output' then errors -> -1 end $$;

-- Builds a command to paste into a shell: replaces each %s with the next word, quoted if needed. `ShellCommand` does the same in Swift.
create or replace function gaia.shell_command(template text, variadic words text[]) returns text
language sql immutable as $$
    select string_agg(case
        when word is null then part
        when word ~ '^[A-Za-z0-9/._:@][A-Za-z0-9/._:@-]*$' and word not like '%.' then part || word
        else case when word not like '-%' then part when part ~ ' --[a-z-]+ $' then rtrim(part) || '=' else part || '-- ' end
            || '''' || replace(word, '''', E'''\\''''') || '''' end, '' order by number)
    from unnest(string_to_array(template, '%s'), words) with ordinality as piece (part, word, number)
$$;

-- Whether two texts are the same JSON value. Returns null if either is null.
create or replace function gaia.is_same_json(one text, other text) returns boolean
language plpgsql immutable strict as $$
begin
    return one = other or one::jsonb = other::jsonb;
exception when data_exception or program_limit_exceeded then
    return false;
end $$;

-- A job that a handler enqueues or calls. Its payload becomes a string, because jsonb would sort its members.
create or replace function gaia.child_document(document json) returns jsonb
language sql stable as $$ select document::jsonb || jsonb_build_object('payload', document ->> 'payload') $$;

-- What an error records about the attempt that it ended: when that was claimed, and by which release.
create or replace function gaia.claim_note(claimed_at timestamptz, release text) returns jsonb
language sql stable as $$ select jsonb_strip_nulls(jsonb_build_object('claimed_at', gaia.time_text(claimed_at), 'release', release)) $$;

create or replace function gaia.ms_until(moment timestamptz) returns bigint
language plpgsql as $$
begin
    return case when moment < 'infinity' then greatest(0, ceil(date_part('epoch', moment - clock_timestamp()) * 1000))::bigint end;
end $$;

-- Parses a payload as JSON. PostgreSQL cannot read "\u0000" or half of a surrogate pair, so we first replace those with U+FFFD.
create or replace function gaia.readable_json(payload text) returns json
language sql immutable as $$
    select case when strpos(payload, '\u') = 0 then payload
        else regexp_replace(
            payload, '\\u0000|\\ud[89ab]\w\w(?!\\ud[c-f])|(?<!\\ud[89ab]..)\\ud[c-f]\w\w', '\\ufffd', 'gi') end::json
$$;

-- Whether JSON nests deeper than 100 levels (`CanonicalJSON.depthMax`). We must not store such JSON, because workers refuse to parse it.
create or replace function gaia.is_too_deep(value jsonb) returns boolean
language sql immutable as $$ select value @? 'strict $.**{100} ? (@.type() == "array" || @.type() == "object")' $$;
