-- What lower folders ask about steps. Schema.swift says why this has a file of its own.

-- Returns the name of a step that has begun and has no result, or null.
create or replace function gaia.interrupted_step(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (select min(name) from gaia.step where key = the_key and subsystem = the_subsystem and state = 'started');
end $$;
