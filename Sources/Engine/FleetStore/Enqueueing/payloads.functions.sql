-- The size and the text of a payload from SQL.

-- The size that counts for limits.payload_bytes. PostgreSQL prints jsonb with a space after each comma and colon, so [1,2] becomes [1, 2].
-- These spaces do not count, because a message does not have them. To save time, we subtract them only if that can change the verdict.
create or replace function gaia.payload_size(payload text, bytes_max bigint) returns bigint
language plpgsql immutable as $$
declare
    outside_strings pg_catalog.text;
begin
    if octet_length(payload) <= bytes_max or octet_length(payload) / 2 > bytes_max then
        return octet_length(payload);
    end if;
    outside_strings := regexp_replace(regexp_replace(payload, '\\.', '', 'g'), '"[^"]*"', '', 'g');
    return octet_length(payload) - octet_length(outside_strings) + octet_length(replace(outside_strings, ' ', ''));
end $$;

-- The value of limits.payload_bytes in this fleet.
create or replace function gaia.payload_limit() returns bigint
language plpgsql stable as $$
begin
    return coalesce(
        (select value::bigint from gaia.setting where key = 'limits.payload_bytes'), (select payload_bytes_max from gaia.leader), 1 << 20);
end $$;

-- Raises an error if the leader would discard a job with this payload as too large.
create or replace function gaia.check_payload_size(payload jsonb) returns void
language plpgsql stable as $$
declare
    bytes_max constant bigint := gaia.payload_limit();
    bytes constant bigint := gaia.payload_size(payload::text, bytes_max);
begin
    if bytes > bytes_max then
        raise exception 'the payload has % bytes, but at most % are allowed (limits.payload_bytes)', bytes, bytes_max
            using errcode = 'invalid_parameter_value', hint = 'store large data elsewhere, and let the job fetch it';
    end if;
end $$;

-- Removes the white space and the needless escapes from a JSON text. The members keep their order.
create or replace function gaia.compact_json(document text) returns text
language sql immutable as $$
    select string_agg(case when starts_with(token[1], '"') then token[1]::jsonb::text else token[1] end, '' order by position)
    from regexp_matches(document, '"(?:[^"\\]|\\.)*"|[^"[:space:]]+', 'g') with ordinality as tokens (token, position)
$$;

-- Returns the text to store for a payload that its sender wrote as `sent`. In the text of jsonb, the members would be sorted.
create or replace function gaia.with_member_order(payload jsonb, sent text) returns text
language plpgsql stable as $$
declare
    sorted constant pg_catalog.text := payload::text;
begin
    if replace(sent, ' ', '') = replace(sorted, ' ', '') then
        return sorted;
    elsif octet_length(sent) <= gaia.payload_limit() then
        return sent;
    -- The job will be refused as too large, unless it is a repeat. Compacting a huge text would take long.
    elsif gaia.payload_size(sorted, gaia.payload_limit()) > gaia.payload_limit() then
        return sorted;
    end if;
    -- The sender's text can be much longer than the one that we measure: \u0436 has six bytes, and its letter two.
    sent := gaia.compact_json(sent);
    -- Numbers such as 1e0 can still make it too long. The job then runs with the sorted text.
    return case when octet_length(sent) > gaia.payload_limit() then sorted else sent end;
end $$;
