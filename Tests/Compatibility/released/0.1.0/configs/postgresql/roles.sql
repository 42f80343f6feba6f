-- Creates the fleet's roles, each with only the permissions it needs, and the schema.
--
-- Run it in the fleet's database, as its owner with CREATEROLE or as a superuser. You can run it at any time, also while the
-- fleet runs with the owner's role:
--
--     psql --dbname gaia --file configs/postgresql/roles.sql
--     psql --dbname gaia --command '\password gaia_owner'      the same for each role that you need
--
-- The roles have no passwords, so they cannot log in until you set them. For another prefix than gaia, add
-- --set prefix=school to the first command.
--
--     gaia_owner       owns the schema; only for 'gaia migrate'
--     gaia_worker      reads and writes the ledger
--     gaia_dispatcher  the same
--     gaia_web         the same
--     gaia_operator    the same; for the commands that change something, such as gaia job, dead, pause and cron
--     gaia_monitor     reads the ledger and the server's statistics; for gaia status, doctor, job show, job explain, dashboards
--
-- The permissions belong to two group roles: gaia_runtime can write, gaia_reader can only read. Default privileges apply to
-- tables that gaia_owner creates later. Run this again after an upgrade only if the changelog says so.
--
-- Four more group roles are for your applications. They can only call functions: see docs/how-to/database.md.
--
--     gaia_enqueue     enqueues jobs, also those of a workflow
--     gaia_signal      sends signals
--     gaia_lock        takes locks
--     gaia_step        records a step in its own transaction

\set ON_ERROR_STOP on
\set QUIET on
\if :{?prefix}
\else
    \set prefix gaia
\endif
\set owner :prefix _owner
\set runtime :prefix _runtime
\set reader :prefix _reader
\set worker :prefix _worker
\set dispatcher :prefix _dispatcher
\set web :prefix _web
\set operator :prefix _operator
\set monitor :prefix _monitor
\set enqueue :prefix _enqueue
\set signal :prefix _signal
\set lock :prefix _lock
\set step :prefix _step

begin;
-- Hide notices about objects that already exist.
set local client_min_messages = error;
-- Otherwise a role that can create functions in the schema public could have one of them called with your rights.
set local search_path = pg_catalog, pg_temp;
-- If psql freezes with its locks, the fleet or a migration waits until the server ends its session.
set local idle_in_transaction_session_timeout = '10s';
-- 'gaia migrate' holds this lock. It changes the same objects, so each would wait for the other.
do $$
begin
    if not pg_try_advisory_xact_lock(x'4741494100000001'::int8) then
        raise exception 'gaia migrate or this file is already running' using hint = 'run this file again when it has ended';
    end if;
end $$;

select format('create role %I %s', name, can)
from (values
    (:'owner', 'login'), (:'runtime', 'nologin'), (:'reader', 'nologin'), (:'worker', 'login'), (:'dispatcher', 'login'),
    (:'web', 'login'), (:'operator', 'login'), (:'monitor', 'login'),
    (:'enqueue', 'nologin'), (:'signal', 'nologin'), (:'lock', 'nologin'), (:'step', 'nologin')) as wanted (name, can)
where not exists (select from pg_roles where rolname = name)
\gexec

grant :"runtime" to :"worker", :"dispatcher", :"web", :"operator";
grant :"reader" to :"monitor";
-- Only a member of a role can give objects to it. As a member, you also keep your rights on them.
select format('grant %I to current_user', :'owner') where not pg_has_role(:'owner', 'usage')
\gexec

-- Since PostgreSQL 16, CREATEROLE is not enough to grant pg_monitor.
select current_setting('server_version_num')::int < 160000 or pg_has_role('pg_monitor', 'member with admin option') as can_grant \gset
\if :can_grant
    grant pg_monitor to :"monitor";
\else
    \warn You cannot grant pg_monitor, so :monitor does not see the transactions of other roles.
\endif
-- The monitor has no right to write. With this setting, its commands fail at once and name the role that they need.
alter role :"monitor" set default_transaction_read_only = on;

-- 'gaia migrate' creates the schemas of features, and the extension unaccent.
grant create on database :"DBNAME" to :"owner";
create schema if not exists gaia authorization :"owner";

-- A feature can have a schema of its own. gaia.migration lists those that exist already.
select to_regclass('gaia.migration') is not null as is_migrated, 'gaia' as schemas \gset
\if :is_migrated
    select string_agg(distinct quote_ident(namespace), ',') as schemas from gaia.migration \gset
\endif
\set namespaces '{' :schemas '}'

-- If another role migrated the fleet, its processes may still run with that role. As a member of the new owner, it keeps its rights.
select pg_get_userbyid(nspowner) as former from pg_namespace where nspname = 'gaia' \gset
select not pg_has_role(:'former', :'owner', 'usage') as loses_rights \gset
\if :loses_rights
    grant :"owner" to :"former";
    \echo The role :former keeps its rights. When no process uses it any more, run: revoke :owner from :former
\endif

-- Change the owner of all but the tables. That needs no lock that the fleet holds.
select format('alter schema %s owner to %I', name, :'owner') from unnest(:'namespaces'::regnamespace[]) as name
\gexec
-- The tables follow at the end of this file. Until then, the owner's functions and views must be able to use them.
grant all on all tables in schema :schemas to :"owner";
grant all on all sequences in schema :schemas to :"owner";
select format('alter type %s owner to %I', t.oid::regtype, :'owner')
from pg_type t left join pg_class c on c.oid = t.typrelid
where t.typnamespace = any (:'namespaces'::regnamespace[]) and (t.typtype in ('d', 'e') or c.relkind = 'c')
  and t.typowner <> (select oid from pg_roles where rolname = :'owner')
  and not exists (select from pg_depend d where d.classid = 'pg_type'::regclass and d.objid = t.oid and d.deptype = 'e')
\gexec
select format('alter routine %s owner to %I', p.oid::regprocedure, :'owner')
from pg_proc p
where p.pronamespace = any (:'namespaces'::regnamespace[]) and p.proowner <> (select oid from pg_roles where rolname = :'owner')
  -- The functions of an extension keep their owner.
  and not exists (select from pg_depend d where d.classid = 'pg_proc'::regclass and d.objid = p.oid and d.deptype = 'e')
\gexec

-- 'gaia migrate' creates the extension unaccent. If the database has it already, the owner must be able to find it.
select format('grant usage on schema %s to %I', extnamespace::regnamespace, :'owner') from pg_extension where extname = 'unaccent'
\gexec

-- Workers, dispatchers and gaia web have the same permissions. They cannot create, alter or drop tables. Every role that can
-- read the ledger can see payloads, results and the data of all features.
grant usage on schema :schemas to :"runtime", :"reader";
grant select, insert, update, delete on all tables in schema :schemas to :"runtime";
grant usage, select on all sequences in schema :schemas to :"runtime";
grant select on all tables in schema :schemas to :"reader";
grant select on all sequences in schema :schemas to :"reader";
-- This file and 'gaia migrate' act on the rows of gaia.migration with the owner's rights, so a worker must not write them.
-- If the table does not exist yet, 'gaia migrate' revokes these permissions when it creates it.
\if :is_migrated
    revoke insert, update, delete on gaia.migration from :"runtime";
\endif

-- The same permissions for everything that the owner creates later in this database.
alter default privileges for role :"owner" grant usage on schemas to :"runtime", :"reader";
alter default privileges for role :"owner" grant select, insert, update, delete on tables to :"runtime";
alter default privileges for role :"owner" grant usage, select on sequences to :"runtime";
alter default privileges for role :"owner" revoke execute on functions from public;
alter default privileges for role :"owner" grant execute on functions to :"runtime";
alter default privileges for role :"owner" grant select on tables to :"reader";
alter default privileges for role :"owner" grant select on sequences to :"reader";

-- Applications get no right on any table. The ledger knows which functions each group role can call. If it does not exist yet,
-- 'gaia migrate' grants them.
grant usage on schema gaia to :"enqueue", :"signal", :"lock", :"step";
\if :is_migrated
    select gaia.protect_functions() \gset
\endif

commit;

-- To change the owner of a table, we must lock it against all others. A busy fleet never leaves all tables free at once, so each gets a
-- transaction of its own. Sequences of columns follow their tables.
select set_config('gaia.owner', :'owner', false) as owner, set_config('gaia.namespaces', :'namespaces', false) as namespaces \gset
set search_path = pg_catalog, pg_temp;
do $$
declare
    migration_lock constant int8 := x'4741494100000001'::int8;
    relation record;
    is_changed boolean;
begin
    perform pg_advisory_lock(migration_lock);
    for relation in
        select c.oid::regclass::text as name, c.relkind in ('r', 'p') as is_table
        from pg_class c
        where c.relnamespace = any (current_setting('gaia.namespaces')::regnamespace[])
          and pg_get_userbyid(c.relowner) <> current_setting('gaia.owner')
          and (c.relkind in ('r', 'p', 'v', 'm')
            or c.relkind = 'S' and not exists (select from pg_depend d where d.objid = c.oid and d.deptype in ('a', 'i')))
        order by 1
    loop
        is_changed := false;
        for round in 1..60 loop
            begin
                if relation.is_table then
                    -- PostgreSQL cancels an autovacuum only for a request that has waited for a while. This weak lock does not block the fleet.
                    set local lock_timeout = '3s';
                    execute format('lock table only %s in share update exclusive mode', relation.name);
                end if;
                -- Others queue up behind our request, so we wait only briefly. Their limit for a lock is a second or more.
                perform set_config('lock_timeout', least(100 * round, 800)::text, true);
                execute format('alter table %s owner to %I', relation.name, current_setting('gaia.owner'));
                is_changed := true;
            exception
                when undefined_table then is_changed := true;
                when lock_not_available or deadlock_detected then perform pg_sleep(0.3);
            end;
            commit;
            exit when is_changed;
        end loop;
        if not is_changed then
            perform pg_advisory_unlock(migration_lock);
            raise exception 'the table % is locked by another transaction', relation.name
                using hint = 'the fleet can go on; end the long transactions that pg_stat_activity shows, and run this file again';
        end if;
    end loop;
    perform pg_advisory_unlock(migration_lock);
end $$;
