-- What schedules answer when the door asks: see Door.swift.

-- Reads the time from a cron job's key, such as 'cron/backup/2026-05-01T03:00Z'. Null for other keys, or if the schedule does not exist.
create or replace function gaia.tick_of(the_subsystem text, the_key text) returns timestamptz
language plpgsql stable as $$
declare
    parts constant text[] := regexp_match(the_key, '^cron/(.+)/([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}(?::[0-9]{2}){1,2}Z)$');
begin
    return (select parts[2]::timestamptz from gaia.cron where name = parts[1] and split_part(type, '.', 1) = the_subsystem);
exception when data_exception then
    return null;
end $$;

-- Whom a schedule is for, as hashes like those in gaia.job_people. Null if there is no such schedule.
create or replace function gaia.people_of_schedule(the_name text) returns bigint[]
language plpgsql stable as $$
begin
    return (
        select array(
            select hashtextextended(person, 0) from unnest(gaia.people_in(type, payload) || subject::text) person where person is not null)
        from gaia.cron where name = the_name);
end $$;
