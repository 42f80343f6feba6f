-- Locks all tables before a migration changes them. The fleet locks tables in another order, so a migration that locked them one
-- by one could deadlock with it. All others queue up behind a lock request that waits. So each attempt waits at most 200 ms, and
-- then lets the others continue for a while.
do $$
declare
    tables constant text := (
        select string_agg(format('gaia.%I', tablename), ', ' order by tablename) from pg_tables where schemaname = 'gaia');
begin
    begin
        -- This lock blocks only vacuum and other migrations. PostgreSQL cancels an autovacuum only for a request that waits longer
        -- than deadlock_timeout, which the short waits below never do.
        perform set_config('lock_timeout', '60s', true);
        execute format('lock table %s in share update exclusive mode', tables);
        for round in 1..300 loop
            begin
                perform set_config('lock_timeout', '200ms', true);
                execute format('lock table %s in access exclusive mode', tables);
                perform set_config('lock_timeout', '0', true);
                return;
            exception when lock_not_available then
                perform pg_sleep(0.3);
            end;
        end loop;
    exception when lock_not_available then
        null;
    end;
    raise exception 'the tables of the schema gaia are locked by other transactions' using errcode = 'lock_not_available',
        hint = 'nothing was changed; end the long transactions that pg_stat_activity shows, and run gaia migrate again';
end $$;
