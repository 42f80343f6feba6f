-- Applies schemas and records them: see Migrator.swift.

-- name: migrationLock
select pg_advisory_xact_lock($1::int8);

-- name: migrationTable
-- One row for each time that a schema was applied.
create table if not exists gaia.migration (
    id integer generated always as identity primary key,
    name text not null,
    namespace text not null,
    tables_hash bigint not null,
    functions_hash bigint not null,
    -- The functions, views and triggers that the schema defines: {'function gaia.token_floor() returns bigint', 'view gaia.server'}.
    signatures text[] not null,
    applied_at timestamptz not null default now()
);

-- name: migrationTableExists
select to_regclass('gaia.migration') is not null;

-- name: migrationHistory
-- Lists the schemas that were applied, oldest first. An incompatible build may have created this table with other columns. We read the
-- rows as JSON, so that a missing column gives null instead of an error.
select name, (fields ->> 'tables_hash')::int8, (fields ->> 'functions_hash')::int8
from gaia.migration, to_jsonb(migration) fields
order by fields -> 'id';

-- name: migrationRecord
-- Records that a schema was applied. Returns `drop` statements for the functions, views and triggers that are gone or have a new
-- signature. All others are replaced in place, so they keep their privileges, and running calls do not fail.
-- $1 name, $2 namespace, $3 hash of the tables, $4 hash of the functions, $5 the functions
with recorded as (
    insert into gaia.migration (name, namespace, tables_hash, functions_hash, signatures)
    values ($1, $2, $3, $4, array(
        select regexp_replace(coalesce(
                'function ' || substring(definition from '^function (.*?)\slanguage\s'),
                substring(definition from '^(?:recursive )?(view [\w.]+)'),
                substring(definition from 'trigger \w+') || substring(definition from '\son\s+\w+\.\w+')),
            '\s+', ' ', 'g')
        from regexp_split_to_table(regexp_replace(e'\n' || $5::text, '--[^\n]*', '', 'g'), '\ncreate (or replace )?') definition
        where definition ~ '^(function|(recursive )?view|(constraint )?trigger) '))
    returning signatures
)
select regexp_replace(signature, '^(\w+) ([^(]*).*', 'drop \1 if exists \2')
from unnest((select signatures from gaia.migration where name = $1 order by id desc limit 1))
    with ordinality as previous (signature, place), recorded
where signature <> all (recorded.signatures)
order by place desc;

-- name: migrationValidations
-- Returns one statement for each table that has unvalidated constraints. It validates all of them in one scan.
select format('alter table %s %s', conrelid::regclass,
    string_agg(format('validate constraint %I', conname), ', ' order by conname))
from pg_constraint
where connamespace in (select to_regnamespace(namespace) from gaia.migration) and not convalidated
group by conrelid;

-- name: migrationLockTables
-- Locks all views and tables before a migration changes them. Locking them one by one as needed could deadlock with the running fleet.
-- While we wait for a lock, all other statements on that table queue up behind us. So each try waits at most 200 ms for a lock, and
-- then we pause to let them continue.
do $$
declare
    tables constant text := (
        select string_agg(format('%I.%I', schemaname, tablename), ', ' order by schemaname, tablename)
        from pg_tables where schemaname in (select namespace from gaia.migration));
    -- Setting a view's owner to its current owner locks only the view. `lock table` would also lock the system catalogs that it reads.
    lock_views constant text := (
        select string_agg(format('alter view %I.%I owner to %I', schemaname, viewname, viewowner), '; ')
        from pg_views where schemaname in (select namespace from gaia.migration));
begin
    begin
        -- A running autovacuum would block us. PostgreSQL cancels it only for a lock request that has waited for deadlock_timeout, which is
        -- longer than the 200 ms below. So we first wait up to 60 s for a weak lock, which blocks only vacuum and other migrations.
        perform set_config('lock_timeout', '60s', true);
        execute format('lock table %s in share update exclusive mode', tables);
        for round in 1..300 loop
            begin
                perform set_config('lock_timeout', '200ms', true);
                execute coalesce(lock_views, '');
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
