-- When the ledger forgets that a payload has crashed workers.

-- An operator retries these jobs, perhaps after a deploy. So their payloads get a new chance: see gaia.decoding.
create or replace function gaia.forget_decoding(subsystems text[], keys text[]) returns void
language plpgsql as $$
begin
    delete from gaia.decoding
    where name = any (array(
        select noted.name
        from unnest(subsystems, keys) as given (subsystem, key),
            lateral (select encode(gaia.text_hash(subsystem || '/' || key), 'hex') as prefix) job,
            lateral (select name from gaia.decoding where name > prefix and name < prefix || 'g' for update skip locked) noted));
end $$;
