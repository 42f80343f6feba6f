-- Tells the leader of new events: see notifying.functions.sql.

drop trigger if exists notify on gaia.outbox;
create constraint trigger notify after insert on gaia.outbox initially deferred
for each row execute function gaia.notify_at_commit('gaia_outbox');
