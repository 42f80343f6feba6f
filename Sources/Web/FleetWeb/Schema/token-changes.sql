-- Tells the processes that keep tokens in memory to read them again.

create or replace function gaia.note_access_change() returns trigger
language plpgsql as $$
begin
    update gaia.access_version set version = gen_random_uuid();
    return null;
end
$$;

-- Before the statement, so that all writers lock the version first and cannot deadlock.
create or replace trigger note_change before insert or update or delete or truncate on gaia.token
for each statement execute function gaia.note_access_change();

create or replace trigger note_change before insert or update or delete or truncate on gaia.token_secret
for each statement execute function gaia.note_access_change();

create or replace trigger note_change before insert or update or delete or truncate on gaia.revoked_user
for each statement execute function gaia.note_access_change();
