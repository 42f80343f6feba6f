-- What workflows answer when the door asks about runs: see Door.swift.

-- Whether a run was cancelled at or after this time, and is still cancelled.
create or replace function gaia.is_any_run_cancelled(since timestamptz) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.run_cancellation where lifted_at is null and requested_at >= since);
end $$;

-- Whom a run is about, as hashes like those in gaia.job_people. It is about a person if it has no job of another one. Null without jobs.
create or replace function gaia.people_of_run(the_run text) returns bigint[]
language plpgsql stable as $$
begin
    return (
        select case when count(distinct person) = 1 then array[min(person)] else '{}' end
        from (select subsystem, key from gaia.job_family where run = the_run limit 1000) member
        cross join gaia.job_by_key(member.subsystem, member.key) job
        left join lateral (select people from gaia.job_people where key = job.key and subsystem = job.subsystem offset 0) named on true
        cross join unnest(people || hashtextextended(subject, 0)) person
        having count(*) > 0);
end $$;
