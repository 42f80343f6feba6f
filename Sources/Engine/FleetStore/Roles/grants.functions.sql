-- Checks the grants of an application's role. The rules are those for tokens: see docs/security.md, and `Features.admit` in Swift.
-- Each refusal is the error insufficient_privilege (42501).

-- The role that the session acts as: the one of `set role`, or else the one that has logged in. We cannot use current_user, because that is
-- the owner while our functions run.
create or replace function gaia.caller() returns name
language sql stable as $$ select coalesce(nullif(current_setting('role'), 'none')::name, session_user) $$;

-- Whether a role needs grants. The owner and the fleet's own roles do not, because they could give themselves any grant.
create or replace function gaia.needs_grants(the_role name) returns boolean
language sql stable as $$ select not has_table_privilege(the_role, 'gaia.role_grant'::regclass, 'update') $$;

-- Identifies the server that has given out the OIDs of roles. Its standbys have the same id. Null if the provider hides it.
create or replace function gaia.server_id() returns bigint
language plpgsql stable as $$
begin
    return (pg_control_system()).system_identifier;
exception when insufficient_privilege or undefined_function then
    return null;
end $$;

-- Whether the role that got these grants has been dropped or renamed.
create or replace function gaia.has_lost_role(given gaia.role_grant) returns boolean
language sql stable as $$
    select case when given.role_id = to_regrole(quote_ident(given.role)) then false
        else coalesce(given.server_id = gaia.server_id(), false) end
$$;

-- Ties grants that have come from another server, or have only a name, to the role that has this name here. `gaia migrate` calls it.
create or replace function gaia.bind_grants() returns void
language plpgsql as $$
begin
    delete from gaia.role_grant given where to_regrole(quote_ident(role)) is not null and gaia.has_lost_role(given);
    update gaia.role_grant set role_id = to_regrole(quote_ident(role)), server_id = gaia.server_id()
    where to_regrole(quote_ident(role)) is not null and server_id is distinct from gaia.server_id();
end $$;

-- The rows of gaia.role_grant that apply to the caller.
create or replace function gaia.caller_grants() returns setof gaia.role_grant
language sql stable as $$
    select * from gaia.role_grant given
    where pg_has_role(gaia.caller(), to_regrole(quote_ident(role)), 'usage') and not gaia.has_lost_role(given)
$$;

-- Returns ROOT:PATH without `.` and repeated slashes, as `RootedPath` does in Swift. Null if the path is absolute, has `..` or has no root.
create or replace function gaia.normal_path(path text) returns text
language sql immutable as $$
    select case when path ~ '^[a-z0-9-]{1,40}:(?!/)' and '..' <> all (parts)
        then split_part(path, ':', 1) || ':' || array_to_string(array_remove(array_remove(parts, ''), '.'), '/') end
    from string_to_array(substr(path, strpos(path, ':') + 1), '/') parts
$$;

-- Whether the grant `held` covers KIND:NAME.
create or replace function gaia.grant_covers(held text, kind text, name text) returns boolean
language plpgsql immutable as $$
declare
    held_kind constant pg_catalog.text := split_part(held, ':', 1);
    scope constant pg_catalog.text := substr(held, length(held_kind) + 2);
begin
    return case
        when held = '*' then true
        when held_kind <> kind and (held_kind, kind) <> ('write-file', 'read-file') then false
        when scope = '*' then true
        when kind in ('enqueue', 'read', 'signal', 'work') then scope in (name, split_part(name, '.', 1))
        when kind not in ('read-file', 'write-file') then name = scope or right(scope, 1) = '*' and starts_with(name, left(scope, -1))
        -- A path without `*` includes all that is under it. With data:in/*, a job can list data:in, but cannot delete it.
        when right(scope, 1) <> '*' then starts_with(gaia.normal_path(name) || '/', scope || '/')
        else starts_with(gaia.normal_path(name) || case kind when 'read-file' then '/' else '' end, left(scope, -1)) end;
end $$;

-- Returns the role from which the caller has the grant KIND:NAME, preferably its own. Null if the caller lacks the grant.
create or replace function gaia.grant_holder(kind text, name text) returns name
language plpgsql stable as $$
begin
    -- Our functions compare texts by the collation of their arguments. If that ignored case, for example, one name could pass for another.
    if pg_collation_for(name) <> '"default"' then
        if (select not collisdeterministic from pg_collation where oid = pg_collation_for(name)::regcollation) then
            raise exception 'the collation % treats different names as equal', pg_collation_for(name)
                using errcode = 'invalid_parameter_value', hint = 'add collate "default" to the argument';
        end if;
    end if;
    return (
        select role from gaia.caller_grants(), unnest(grants) held
        where gaia.grant_covers(held, kind, name)
        order by role <> gaia.caller(), role
        limit 1);
end $$;

create or replace function gaia.has_grant(kind text, name text) returns boolean
language sql stable as $$ select gaia.grant_holder(kind, name) is not null $$;

-- Raises the error for a missing grant. `advice` names another way out.
create or replace function gaia.refuse_grant(needed text, advice text default null) returns void
language plpgsql stable as $$
begin
    -- A grant cannot have a space or a `*` inside, and cannot name a bare root. We then name the narrowest pattern.
    needed := regexp_replace(regexp_replace(left(needed, 300), '[\x01-\x20\x7f*].*', '*'), '^(\w+-file:[^:]+:)$', '\1*');
    raise exception 'the role % lacks the grant %', gaia.caller(), needed using errcode = 'insufficient_privilege',
        hint = concat_ws(', or ', advice, 'ask an operator to add it with gaia.set_grants (docs/how-to/database.md)');
end $$;

create or replace function gaia.require_grant(kind text, name text, advice text default null) returns void
language plpgsql stable as $$
begin
    if gaia.has_grant(kind, name) then
        return;
    -- We cannot tell where such a path leads, so no narrower grant covers it.
    elsif kind in ('read-file', 'write-file') and gaia.normal_path(name) is null then
        perform gaia.refuse_grant(kind || ':*', 'write the path as ROOT:PATH, such as data:reports/may.csv, without ''..''');
    end if;
    perform gaia.refuse_grant(concat(kind, ':', name), advice);
end $$;

-- Returns the schemas that `rule` applies to a value or to its parts. Every branch counts, as in `PayloadMarks` in Swift.
create or replace function gaia.inner_rules(schema jsonb, rule jsonb, value jsonb) returns table (inner_rule jsonb, inner_value jsonb)
-- For an inlined function, PostgreSQL would expect thousands of rows, and gaia.marked_names would build a large hash table for each job.
language plpgsql stable rows 3 as $$
begin
    return query
    select schema #> array(
        select replace(replace(part, '~1', '/'), '~0', '~') from string_to_table(substr(rule ->> '$ref', 3), '/') part), value
    where starts_with(rule ->> '$ref', '#')
    union all
    select branch, value
    from unnest(array['$.anyOf[*]', '$.oneOf[*]', '$.allOf[*]', '$."then"', '$."else"', '$.dependentSchemas.*']::jsonpath[]) path,
        jsonb_path_query(rule, path) branch
    where rule ?| array['anyOf', 'oneOf', 'allOf', 'then', 'else', 'dependentSchemas']
    union all
    select applied.*
    from jsonb_each(case jsonb_typeof(value) when 'object' then value end) as member (name, content), lateral (
        values
            (coalesce(rule -> 'properties' -> name, rule -> 'additionalProperties', rule -> 'unevaluatedProperties'), content),
            -- To a Swift handler, all Unicode spellings of a name are equal.
            (rule -> 'properties' -> nullif(normalize(name), name), content),
            (rule -> 'propertyNames', to_jsonb(name))
        union all
        select jsonb_path_query(rule, '$.patternProperties.*'), content) applied
    union all
    select coalesce(rule -> 'prefixItems' -> (number::integer - 1), other), element
    from jsonb_array_elements(case jsonb_typeof(value) when 'array' then value end) with ordinality as list (element, number)
    left join (
        select jsonb_path_query(rule, path) from unnest(array['$.items[*]', '$.additionalItems', '$.unevaluatedItems']::jsonpath[]) path
    ) as others (other) on true;
end $$;

-- Finds the strings of a payload that its JSON Schema marks with a format such as gaia-read-path, and returns the grants that they need.
-- `union` visits each pair of a rule and a value once, so a schema can refer to itself.
create or replace function gaia.marked_names(schema jsonb, payload jsonb) returns table (kind text, name text)
language sql stable as $$
    with recursive place (rule, value) as (
        select schema, payload
        union
        select inner_rule, inner_value from place, gaia.inner_rules(schema, rule, value) where jsonb_typeof(inner_rule) = 'object'
    )
    select mark.kind, mark.prefix || (value #>> '{}')
    from place join (values
        ('gaia-read-path', 'read-file', ''), ('gaia-write-path', 'write-file', ''), ('gaia-command', 'command', ''),
        ('gaia-credential', 'credential', ''), ('gaia-use-sign-in', 'credential', 'use-sign-in/'),
        ('gaia-save-sign-in', 'credential', 'save-sign-in/')
    ) as mark (format, kind, prefix) on mark.format = rule ->> 'format'
    where jsonb_typeof(value) = 'string'
$$;

-- Requires the grants for the paths, credentials and commands in a payload. During a deploy, workers can have different schemas for the
-- type. Any of them can get the job, so the marks of all count.
create or replace function gaia.require_payload_grants(the_type text, payload jsonb) returns void
language plpgsql stable as $$
declare
    schemas constant pg_catalog.text[] := array(
        select schema from gaia.job_type where name = the_type
        union
        select types ->> the_type
        from (select distinct on (types_hash) types from gaia.worker where state <> 'gone' and lease_until > now()) live
        where types ? the_type);
    refusal pg_catalog.record;
begin
    if schemas = '{}' and not gaia.takes(the_type) then
        select * into refusal from gaia.type_refusal(the_type);
        raise exception '%', refusal.cause using errcode = 'invalid_parameter_value', hint = refusal.hint;
    -- Without a schema, the payload could name anything.
    elsif schemas = '{}'
        and not (gaia.has_grant('write-file', '*') and gaia.has_grant('credential', '*') and gaia.has_grant('command', '*'))
    then
        raise exception 'the fleet has no schema for %, so it cannot tell which grants this job needs', the_type
            using errcode = 'insufficient_privilege',
                hint = 'start a worker that registers the type, or give the role the grants write-file:* credential:* command:*';
    elsif strpos(array_to_string(schemas, ''), '"gaia-') = 0 then
        return;
    end if;
    perform gaia.require_grant(kind, coalesce(case when kind in ('read-file', 'write-file') then gaia.normal_path(name) end, name))
    from (
        select distinct marked.* from unnest(schemas) schema, gaia.marked_names(gaia.readable_json(schema)::jsonb, payload) marked
        order by kind, name) needed;
end $$;

-- Requires the grant for a job's key, group or run, unless the name cannot belong to the jobs of another type.
create or replace function gaia.require_name_grant(kind text, name text, the_type text) returns void
language plpgsql stable as $$
declare
    the_subsystem constant pg_catalog.text := split_part(the_type, '.', 1);
    owner constant pg_catalog.text := substring(name from '^([^/]*)/');
begin
    if name ~ '^(cron/|call/|u-[0-9a-f]{32}-)' then
        raise exception 'the name ''%'' is reserved, because it begins with u-HASH-, cron/ or call/', name
            using errcode = 'insufficient_privilege', hint = 'choose another';
    end if;
    -- A key with a slash could be that of another job's child. A group belongs to one subsystem, but a run belongs to the whole fleet.
    if owner = the_type then
        return;
    -- Any other key is shared by the types of a subsystem, unless it is as random as those that our clients make.
    elsif kind = 'key' and owner is null and (name ~ '^[0-9a-f]{32}$' or gaia.has_grant('enqueue', the_subsystem) or not exists (
        select from gaia.job_type other where split_part(other.name, '.', 1) = the_subsystem and not gaia.has_grant('enqueue', other.name)))
    then
        return;
    elsif (kind = 'group' or owner = the_subsystem) and gaia.has_grant('enqueue', the_subsystem) then
        return;
    -- So one run can have jobs of all subsystems that the role can enqueue.
    elsif owner <> '*' and exists (select from gaia.caller_grants() where 'enqueue:' || owner = any (grants)) then
        return;
    end if;
    perform gaia.require_grant(kind, name, format('use the name ''%s/%s''', the_type, name));
end $$;

-- Requires all grants that a job needs. Returns the job's producer, which names the role that has the grant for its type.
create or replace function gaia.require_job_grants(
    the_type text, payload jsonb, the_key text, the_group text, the_run text, reply_to text) returns text
-- Planning these statements for each job, or compiling the recursive one, would take longer than running them.
language plpgsql stable set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    holder constant pg_catalog.name := gaia.grant_holder('enqueue', the_type);
    -- Null if the job is not guarded.
    is_internal constant boolean := (
        select bool_or(guarded.is_internal) from gaia.guarded_job guarded where scope in (the_type, split_part(the_type, '.', 1)));
begin
    if is_internal then
        raise exception 'only the fleet itself enqueues %; no grant allows it', the_type using errcode = 'insufficient_privilege';
    elsif holder is null then
        perform gaia.refuse_grant('enqueue:' || the_type);
    end if;
    -- A no-op job with `limit` or `permit` could use up any limit of the fleet, and so stop the jobs of others.
    if (is_internal is not null or the_type = 'gaia.noop.v1' and payload ?| array['limit', 'permit']) and not gaia.has_grant('*', '') then
        perform gaia.refuse_grant('*');
    end if;
    if reply_to is not null then
        perform gaia.require_grant('read', the_type, 'remove reply_to');
        -- A result in a queue of the fleet would be taken for a job or a request.
        if starts_with(reply_to, 'gaia.') and not starts_with(reply_to, 'gaia.reply.') then
            raise exception 'reply_to must be a queue of your application' using errcode = 'insufficient_privilege';
        end if;
    end if;
    perform gaia.require_name_grant(kind, name, the_type)
    from (values ('key', the_key), ('group', the_group), ('run', the_run)) as given (kind, name)
    where name is not null;
    perform gaia.require_payload_grants(the_type, payload);
    return 'sql ' || holder;
end $$;

-- Whether the caller may learn if a stored job has a certain payload. Otherwise it could find out the payload by repeating guesses.
-- Nothing is left to guess of a job that was erased completely, and such a job has lost its producer.
create or replace function gaia.can_compare(job gaia.job) returns boolean
language plpgsql stable as $$
begin
    return gaia.has_grant('read', job.type) or job.erased and job.producer is null and job.payload = '{}'
        or exists (select from gaia.caller_grants() where job.producer = 'sql ' || role);
end $$;

-- Requires the grant for a signal. If the job is not stored yet, it can get any type. The error does not tell whether the job exists.
create or replace function gaia.require_signal_grant(job text) returns void
language plpgsql stable as $$
declare
    the_subsystem constant pg_catalog.text := split_part(job, '/', 1);
begin
    if not gaia.has_grant('signal', coalesce((select type from gaia.job_named(job)), the_subsystem)) then
        perform gaia.refuse_grant(concat('signal:', the_subsystem), 'signal a stored job whose type you have the grant signal: for');
    end if;
end $$;

-- Requires the grant for a lock. The locks SUBSYSTEM/… need none from a role that has the whole subsystem.
create or replace function gaia.require_lock_grant(name text) returns void
language plpgsql stable as $$
declare
    the_subsystem constant pg_catalog.text := substring(name collate "C" from '^([a-z][a-z0-9_-]*)/');
begin
    if gaia.has_grant('lock', name) then
        return;
    elsif the_subsystem is null or not (gaia.has_grant('enqueue', the_subsystem) or gaia.has_grant('work', the_subsystem)) then
        perform gaia.refuse_grant(concat('lock:', name));
    end if;
end $$;

-- Returns why a role cannot have this grant, or null.
create or replace function gaia.flaw_in_grant(given text) returns text
language sql immutable as $$
    select case
        when given = '*' then null
        when kind <> all (kinds) then 'a role can have ' || array_to_string(kinds, ', ') || ' and *'
        when scope = '' or octet_length(given) > 300 or given ~ '[\x01-\x20\x7f]' then 'write KIND:SCOPE, up to 300 bytes without spaces'
        when scope = '*' then null
        when kind = 'work' then case when scope !~ '^[a-z][a-z0-9_-]*$' then 'its scope must be a subsystem or *' end
        when kind in ('enqueue', 'read', 'signal') then case
            when scope !~ '^[a-z][a-z0-9_-]*((\.[a-z][a-z0-9_-]*)*\.v[0-9]+)?$' then 'its scope must be a subsystem, a job type or *' end
        when scope ~ '\*.' then 'a * can stand only at the end'
        when kind in ('read-file', 'write-file') and (gaia.normal_path(scope) is distinct from scope or scope ~ '^[^:]*:$')
            then 'write ROOT:PATH without ., .. and extra slashes, or ROOT:* for a whole root' end
    from split_part(given, ':', 1) kind, substr(given, length(kind) + 2) scope,
        string_to_array('enqueue read signal work read-file write-file credential command key group run lock', ' ') kinds
$$;

-- Replaces the grants of an application's role. Without grants, it removes them all. The owner and the fleet's own roles can call it.
--   select gaia.set_grants('shop', 'enqueue:mail', 'read-file:data:invoices/*');
create or replace function gaia.set_grants(role text, variadic grants text[] default '{}') returns void
language plpgsql as $$
declare
    flaw constant pg_catalog.text := (
        select min(format('the grant ''%s'' is not valid: ', given) || gaia.flaw_in_grant(coalesce(given, ''))) from unnest(grants) given);
begin
    if flaw is not null then
        raise exception '%', flaw using errcode = 'invalid_parameter_value';
    end if;
    -- The role may have been dropped already, so removing its grants does not check it.
    if coalesce(grants, '{}') = '{}' then
        delete from gaia.role_grant where role_grant.role = set_grants.role;
    elsif to_regrole(quote_ident(role)) is null then
        raise exception 'there is no role ''%''', role using errcode = 'invalid_parameter_value', hint = 'create it first';
    elsif not gaia.needs_grants(role) then
        raise exception 'grants would not restrict the role %, because it can write the tables of the fleet', role
            using errcode = 'invalid_parameter_value', hint = 'give the application a role of its own (docs/how-to/database.md)';
    else
        insert into gaia.role_grant
        values (
            role, array(select distinct given from unnest(grants) given order by given), to_regrole(quote_ident(role)), gaia.server_id())
        on conflict on constraint role_grant_pkey
        do update set grants = excluded.grants, role_id = excluded.role_id, server_id = excluded.server_id;
    end if;
end $$;
