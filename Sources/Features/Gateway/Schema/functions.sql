-- Raises gaia.gateway_version when something changes that gateways must know.

create or replace function gaia.gateway_changed() returns trigger language plpgsql as $$
begin
    update gaia.gateway_version set version = version + 1;
    perform pg_notify('gaia_gateway', '');
    return null;
end
$$;

-- These run at the commit, so each transaction locks the version last.
drop trigger if exists changed on gaia.route;
create constraint trigger changed after insert or update or delete on gaia.route initially deferred
for each row execute function gaia.gateway_changed();
drop trigger if exists gateway_changed on gaia.token;
create constraint trigger gateway_changed after update or delete on gaia.token initially deferred
for each row execute function gaia.gateway_changed();
drop trigger if exists gateway_changed on gaia.token_secret;
create constraint trigger gateway_changed after insert or update on gaia.token_secret initially deferred
for each row when (not new.is_session) execute function gaia.gateway_changed();
drop trigger if exists gateway_removed on gaia.token_secret;
create constraint trigger gateway_removed after delete on gaia.token_secret initially deferred
for each row when (not old.is_session) execute function gaia.gateway_changed();
drop trigger if exists gateway_changed on gaia.revoked_user;
create constraint trigger gateway_changed after insert or update or delete on gaia.revoked_user initially deferred
for each row execute function gaia.gateway_changed();
drop trigger if exists changed on gaia.instance;
create constraint trigger changed after insert or delete on gaia.instance initially deferred
for each row execute function gaia.gateway_changed();
drop trigger if exists updated on gaia.instance;
create constraint trigger updated after update on gaia.instance initially deferred
for each row when ((old.address, old.port, old.weight, old.state, old.metadata) <> (new.address, new.port, new.weight, new.state, new.metadata))
execute function gaia.gateway_changed();
drop trigger if exists changed on gaia.gateway_check;
create constraint trigger changed after insert or delete on gaia.gateway_check initially deferred
for each row execute function gaia.gateway_changed();
drop trigger if exists updated on gaia.gateway_check;
create constraint trigger updated after update on gaia.gateway_check initially deferred
for each row when (old.failing <> new.failing) execute function gaia.gateway_changed();
