-- What each migration does for the counters of all schemas: see timeline.functions.sql.

-- Makes each `bigserial` column of the fleet's tables take its numbers from gaia.next_number. 'gaia migrate' calls this before each commit.
-- It refuses the counters that cannot jump: an identity column has no default to replace, and 32 bits cannot hold a time in microseconds.
create or replace function gaia.protect_counters() returns void
language plpgsql as $$
declare
    counter pg_catalog.record;
begin
    for counter in
        select attrelid::regclass as relation, attname, atttypid = 'bigint'::regtype and attidentity = '' as can_jump,
            pg_get_expr(adbin, adrelid) as expression
        from pg_class join pg_attribute on attrelid = pg_class.oid left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
        where relnamespace in (select to_regnamespace(namespace) from gaia.migration) and relkind in ('r', 'p') and not attisdropped
          and (attidentity <> '' or starts_with(pg_get_expr(adbin, adrelid), 'nextval('))
    loop
        if not counter.can_jump then
            raise exception 'the column % of % could repeat its numbers after a restore', counter.attname, counter.relation
                using errcode = 'invalid_table_definition', hint = 'declare it as bigserial';
        end if;
        execute format('alter table %s alter %I set default %s',
            counter.relation, counter.attname, replace(counter.expression, 'nextval(', 'gaia.next_number('));
    end loop;
end $$;
