-- Jobs whose message a worker or a dispatcher has moved to gaia.dead. They are not in gaia.job, so without this note the jobs that wait
-- for them could not tell them from jobs that are still in a queue. A row in gaia.job with the same key counts instead of the note.
create table gaia.dead_letter (
    subsystem text not null,
    key text not null,
    at timestamptz not null default now(),
    -- When an operator deleted the message. That ends the dependencies that exist then. Later ones wait for a new job with the key.
    dropped_at timestamptz,
    primary key (subsystem, key)
);

-- 'waiting' or 'blocked' for a job that waits for other jobs, and null for any other.
create function gaia.wait_of(the_subsystem text, the_key text, not_before timestamptz) returns text
language sql stable as $$
    select case when not_before = gaia.never() then
        case when exists (select from gaia.dependency where subsystem = the_subsystem and key = the_key and state = 'blocked')
        then 'blocked' else 'waiting' end
    end
$$;

-- As before, and it refuses an unknown subsystem. Otherwise the job would wait for a week.
create or replace function gaia.add_dependencies(the_subsystem text, the_key text, after jsonb) returns boolean
language plpgsql as $$
declare
    subsystems text[];
    keys text[];
    flags boolean[];
    unknown text;
begin
    select array_agg(u.subsystem), array_agg(u.key), array_agg(u.always) into subsystems, keys, flags from gaia.upstreams(after) u;
    select s into unknown from (select distinct unnest(subsystems)) u (s) where not exists (select from gaia.subsystem where name = s);
    if found then
        raise exception '''after'' names a job of the subsystem ''%'', which does not exist', unknown
            using errcode = 'invalid_parameter_value', hint = 'write SUBSYSTEM/KEY, also if the key contains a slash';
    end if;
    if gaia.waits_for(subsystems, keys, the_subsystem, the_key) then
        return false;
    end if;
    insert into gaia.dependency (subsystem, key, upstream_subsystem, upstream_key, always)
    select the_subsystem, the_key, u.* from unnest(subsystems, keys, flags) as u (subsystem, key, always)
    order by u.subsystem, u.key
    on conflict do nothing;
    return true;
end $$;
