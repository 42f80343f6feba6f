-- Tells the leader and the workers that a transaction has left work for them.
--
-- A transaction that calls NOTIFY holds a lock of the whole server while it commits. So such commits wait for the disk one by one.
-- Therefore, of the transactions that commit at the same time, only two notify a channel:
--
--   the first     with an empty payload
--   the second    with 'more', which tells the listener to look again a few times, because more commits may follow
--   the others    do not notify
--
-- The triggers run only at the commit, so a transaction that stays open or rolls back does not suppress other notifications. They keep no
-- session state, so they work behind a pooler. If the commit that would send 'more' fails, the listener's regular poll finds the work.
--
-- Each table that notifies has a trigger called `notify`. `create or replace` does not work for deferred triggers, so we drop it first.

-- Notifies the channel that the trigger's argument names, unless two other commits are doing so. Keep this short: PostgreSQL prepares
-- each expression again in each transaction. The bytes of the lock classes spell "GAN1" and "GAN2".
create or replace function gaia.notify_at_commit() returns trigger
language plpgsql as $$
declare
    -- The lock key changes every second. With `set constraints all immediate`, a transaction takes its lock long before it commits, and
    -- a fixed key would let it suppress the notifications of others for all that time.
    place constant integer := tg_relid::integer # (date_part('second', clock_timestamp())::integer << 24);
begin
    if pg_try_advisory_xact_lock(1195462193, place) then
        perform pg_notify(tg_argv[0], '');
    elsif pg_try_advisory_xact_lock(1195462194, place) then
        perform pg_notify(tg_argv[0], 'more');
    end if;
    return null;
end $$;
