-- Tells the processes that keep tokens in memory to read them again, and keeps the grants of a removed token.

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

create or replace function gaia.note_removed_token() returns trigger
language plpgsql as $$
begin
    insert into gaia.removed_token values (old.principal, old.grants) on conflict (principal) do update set grants = excluded.grants;
    return null;
end $$;

create or replace trigger note_removal after delete on gaia.token for each row execute function gaia.note_removed_token();
