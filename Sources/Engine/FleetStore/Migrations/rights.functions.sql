-- Who can call which function, and how a caller is kept from running its own code with the owner's rights.
--
-- A `security definer` function runs as the owner, and so do all functions and triggers that it calls. If one of them finds a name through
-- the caller's search_path, the caller can put its own code there. For example, it can define a domain `text` with a check.
--
-- PL/pgSQL resolves the types of a function's variables only once in a session. So two rules are needed:
--
-- 1. Every PL/pgSQL function has its own search_path, because a caller could call it directly first. gaia.protect_functions sets that.
--    A function in the language SQL is parsed again under each search_path. It gets none, because that would prevent inlining.
-- 2. A function that can run as the owner declares its variables as `pg_catalog.text` and not as `text`. A caller can have it compiled by
--    plpgsql_validator, which ignores the function's search_path. Types that are keywords, such as `integer` and `interval`, are safe.
--
-- Tests/Upgrade/test_rights.py checks both rules for all features.

-- The functions of the fleet's schemas that the current role owns, without those of extensions.
create or replace function gaia.own_functions() returns setof pg_catalog.pg_proc
language sql stable as $$
    select * from pg_proc
    where pronamespace in (select to_regnamespace(namespace) from gaia.migration) and pg_has_role(proowner, 'usage')
      and not exists (select from pg_depend where classid = 'pg_proc'::regclass and objid = pg_proc.oid and deptype = 'e')
$$;

-- The settings that a function must have.
create or replace function gaia.function_settings(routine pg_catalog.pg_proc) returns text[]
language sql stable as $$
    select case
        -- With debug_print_plan, a caller would see the rows that we pass to our statements. Without standard strings, the backslashes
        -- in our regular expressions would mean something else.
        when routine.prosecdef then array['search_path=pg_catalog, pg_temp', 'debug_print_plan=off', 'standard_conforming_strings=on']
        when routine.prolang = (select oid from pg_language where lanname = 'plpgsql')
            -- PostgreSQL keeps the inlined form of a function in an index or a domain. A foreign key can run a table's checks as its owner.
            or routine.prokind = 'f' and exists (
                select from pg_depend
                where refclassid = 'pg_proc'::regclass and refobjid = routine.oid
                  and classid not in ('pg_rewrite'::regclass, 'pg_proc'::regclass))
        then array['search_path=pg_catalog, pg_temp'] end
$$;

-- Gives all functions their settings and their privileges. 'gaia migrate' calls this before each commit, and so does roles.sql. It changes
-- only what is wrong, and keeps the privileges that you have granted to roles of your own.
create or replace function gaia.protect_functions() returns void
language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    change text;
begin
    for change in
        with group_role as materialized (
            -- roles.sql calls the owner PREFIX_owner, and lets each group role use the schema.
            select distinct grantee, part
            from pg_namespace, aclexplode(nspacl), unnest(array['runtime', 'reader', 'enqueue', 'signal', 'step', 'lock']) part
            where nspname = 'gaia' and pg_get_userbyid(grantee) = substring(pg_get_userbyid(nspowner) from '^(.*_)owner$') || part
        )
        select needed.change
        from gaia.own_functions() routine,
            lateral (select array(select grantee from aclexplode(coalesce(proacl, acldefault('f', proowner))))) as held (grantees),
            lateral (
                select format('alter routine %s set %s', routine.oid::regprocedure, setting)
                from unnest(gaia.function_settings(routine)) setting
                where setting <> all (coalesce(proconfig, '{}'))
                union all
                -- The grantee 0 is PUBLIC. A role that can execute a trigger function can attach it to a table of its own.
                select format('revoke execute on routine %s from %s cascade',
                    routine.oid::regprocedure, case grantee when 0 then 'public' else grantee::regrole::text end)
                from unnest(grantees) grantee left join group_role using (grantee)
                where grantee = 0 or grantee <> proowner and not coalesce(gaia.can_call(part, routine), true)
                union all
                select format('grant execute on routine %s to %s', routine.oid::regprocedure, grantee::regrole)
                from group_role
                where grantee <> all (grantees) and gaia.can_call(part, routine)
            ) as needed (change)
    loop
        execute change;
    end loop;
end $$;
