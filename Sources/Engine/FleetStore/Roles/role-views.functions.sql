-- The view that users query in place of gaia.role_grant. Its columns are a promise: see docs/reference/sql.md.

create or replace view gaia.role_grants as select role, grants from gaia.role_grant given where not gaia.has_lost_role(given);
