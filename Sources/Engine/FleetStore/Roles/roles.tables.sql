-- The database roles of applications, and what they can do. See docs/how-to/database.md.
--
-- An application has no right on any table. It calls a few functions, which run with the rights of the schema's owner. For example, the
-- role shop is a member of gaia_enqueue, so it can call gaia.enqueue. That function then checks that shop has the grant enqueue:mail.
--
-- rights.functions.sql decides who can call which function, and grants.functions.sql checks the grants.

-- The grants of a role, in the words of a token. They also apply to the members that inherit from it. gaia.set_grants writes these rows.
create table gaia.role_grant (
    -- A name and not an OID, so that a dump can be restored on another server.
    role name primary key,
    grants text[] not null,
    -- A role can be dropped, and another created with its name. So we also store its OID, and the server on which that OID is valid.
    -- On another server, and while these are null, only the name counts: see gaia.bind_grants.
    role_id oid,
    server_id bigint
);

-- Jobs for which the grant enqueue: is not enough. Each feature adds its own rows.
create table gaia.guarded_job (
    -- A type or a subsystem.
    scope text primary key,
    -- True if only the fleet enqueues these jobs. False if they can reach the data of any user, so that a role needs the grant `*`.
    is_internal boolean not null
);
