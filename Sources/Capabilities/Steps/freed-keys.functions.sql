-- What steps remove when a job gives its key to a new one: see gaia.free_keys.

-- The new jobs must not get the signals that were sent to the old ones.
create or replace function gaia.forget_signals(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    delete from gaia.signal where (subsystem, key) in (select * from unnest(subsystems, keys));
end $$;
