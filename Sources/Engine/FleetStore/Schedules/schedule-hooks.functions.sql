-- What lower folders ask about schedules. Schema.swift says why this has a file of its own.

-- Reads the time from a cron job's key, such as 'cron/backup/2026-05-01T03:00Z'. Null for other keys, or if the schedule does not exist.
create or replace function gaia.tick_of(the_subsystem text, the_key text) returns timestamptz
language plpgsql stable as $$
declare
    parts constant text[] := regexp_match(the_key, '^cron/(.+)/([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}Z)$');
begin
    return (select parts[2]::timestamptz from gaia.cron where name = parts[1] and split_part(type, '.', 1) = the_subsystem);
exception when data_exception then
    return null;
end $$;
