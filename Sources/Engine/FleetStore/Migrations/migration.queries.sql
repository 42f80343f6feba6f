-- Applies schemas and records them: see Migrator.swift.

-- name: migrationLock :one
-- If a migration was killed while it built an index, the server can still build it, or wait to begin. That counts as a taken lock.
select pg_try_advisory_xact_lock(@lock::int8) and not exists (
    select from pg_stat_activity
    where datname = current_database() and application_name = current_setting('application_name')
        and (pid in (select pid from pg_stat_progress_create_index) or state = 'active' and query ~ '(?n)^[a-z ]+ index concurrently '));

-- name: migrationSchemaExists :one
select to_regnamespace(@schema::text) is not null;

-- name: migrationBegin :script
set local client_min_messages = warning;
-- Otherwise a role that can create functions in the schema public could have one of them called with the owner's rights.
set local search_path = pg_catalog, pg_temp;
-- Otherwise the server would go on trying to lock the tables after this program was killed.
set local client_connection_check_interval = '1s';
-- "create schema if not exists" would need the right to create schemas, even if an administrator has created this one.
do $$ begin if to_regnamespace('gaia') is null then create schema gaia; end if; end $$;
-- The other roles get their rights only on what the schema's owner creates.
select set_config('role', pg_get_userbyid(nspowner), true) from pg_namespace where nspname = 'gaia' and pg_has_role(nspowner, 'usage');
-- One row for each migration, and for each time that a schema's functions were applied. Programs of all releases read this table, so its
-- columns must stay.
create table if not exists gaia.migration (
    -- It has no sequence, because a copy of the database can lack the state of sequences. Only one migration runs at a time.
    id integer primary key,
    name text not null,
    namespace text not null,
    -- The number of the schema's last migration. It never falls.
    version integer not null,
    -- The release of the program that wrote this row, and the oldest release that can use the schema from then on.
    release text not null,
    oldest_release text not null,
    -- Null in the row of a migration.
    functions_hash bigint,
    -- The functions, views and triggers that the schema defines: {'function gaia.token_floor() returns bigint', 'view gaia.server'}.
    signatures text[] not null,
    applied_at timestamptz not null default now()
);
-- We make statements from these rows, and run them with the owner's rights. So we revoke all other roles' rights to write them.
do $$
begin
    execute (
        select coalesce(string_agg(format('revoke %s on gaia.migration from %I', privilege_type, coalesce(rolname, 'public')), '; '), '')
        from pg_class, aclexplode(relacl) left join pg_roles on pg_roles.oid = grantee
        where pg_class.oid = 'gaia.migration'::regclass and grantee <> relowner and privilege_type <> 'SELECT');
end $$;

-- name: migrationProtect :script
-- The functions belong to the engine's schema, which the database may not have yet.
do $$
begin
    if to_regproc('gaia.protect_functions') is not null then
        perform gaia.protect_functions();
    end if;
    if to_regproc('gaia.protect_counters') is not null then
        perform gaia.protect_counters();
    end if;
    if to_regproc('gaia.bind_grants') is not null then
        perform gaia.bind_grants();
    end if;
end $$;

-- name: migrationTableExists :one
select to_regclass('gaia.' || @name) is not null;

-- name: migrationLayout :one
-- The earliest builds had no table gaia.migration, or one without versions.
select exists (select from pg_attribute where attrelid = to_regclass('gaia.migration') and attname = 'oldest_release') as has_history,
    coalesce(to_regclass('gaia.migration'), to_regclass('gaia.job')) is not null as has_tables;

-- name: migrationHistory :many
select name, version, release, oldest_release, functions_hash from gaia.migration order by id;

-- name: migrationWorkers :many
select name, version from gaia.worker where state <> 'gone' and lease_until > now() and mode <> 'remote' order by name;

-- name: migrationIndex :optional
-- null: removal
-- Returns a row if a migration builds an index concurrently.
select case when to_regclass(index) is not null then 'drop index concurrently ' || index end as removal,
    exists (select from pg_index where indexrelid = to_regclass(index) and indisvalid) as is_valid
from (select @namespace::text || '.' || substring(@migration::text from '(?n)^create (?:unique )?index concurrently (\w+)')) named (index)
where index is not null;

-- name: migrationRecord :many
-- null: @functions_hash, @functions
-- Records a migration, or that functions were applied. For functions, it returns `drop` statements for those that are gone or have a new
-- signature, and also for such views and triggers. All others are replaced in place, so they keep their privileges, and running calls do
-- not fail.
with recorded as (
    insert into gaia.migration (id, name, namespace, version, release, oldest_release, functions_hash, signatures)
    values ((select coalesce(max(id), 0) + 1 from gaia.migration),
        @name, @namespace, greatest(@version::int4, (select max(version) from gaia.migration where name = @name)),
        @release, @oldest_release, @functions_hash, array(
        select regexp_replace(coalesce(
                'function ' || substring(definition from '^function (.*?)\slanguage\s'),
                substring(definition from '^(?:recursive )?(view [\w.]+)'),
                substring(definition from 'trigger \w+') || substring(definition from '\son\s+\w+\.\w+')),
            '\s+', ' ', 'g')
        from regexp_split_to_table(regexp_replace(e'\n' || @functions::text, '--[^\n]*', '', 'g'), '\ncreate (or replace )?') definition
        where definition ~ '^(function|(recursive )?view|(constraint )?trigger) '))
    returning signatures
)
select regexp_replace(signature, '^(\w+) ([^(]*).*', 'drop \1 if exists \2')
from unnest((select signatures from gaia.migration where name = @name and functions_hash is not null order by id desc limit 1))
    with ordinality as previous (signature, place), recorded
where @functions::text is not null and signature <> all (recorded.signatures)
order by place desc;

-- name: migrationValidations :many
-- Returns one statement for each table that has unvalidated constraints. It validates all of them in one scan.
select format('alter table %s %s', conrelid::regclass,
    string_agg(format('validate constraint %I', conname), ', ' order by conname))
from pg_constraint
where connamespace in (select to_regnamespace(namespace) from gaia.migration) and not convalidated
group by conrelid;

-- name: migrationLockTables :script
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
    -- If this program freezes with the locks, the whole fleet waits until the server ends its session.
    perform set_config('idle_in_transaction_session_timeout', '10s', true);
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
    raise lock_not_available;
exception when lock_not_available then
    raise exception 'the tables of the schema gaia are locked by other transactions' using errcode = 'lock_not_available',
        hint = 'end the long transactions that pg_stat_activity shows, and run gaia migrate again';
end $$;
