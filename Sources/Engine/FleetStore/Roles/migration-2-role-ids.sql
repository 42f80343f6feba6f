-- Grants end with their role.

alter table gaia.role_grant add role_id oid, add server_id bigint;
