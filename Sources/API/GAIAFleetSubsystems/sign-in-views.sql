-- The view with which users list and delete sign-ins. Its columns are a promise: see docs/reference/sql.md.

-- The owner of a table is exempt from its row security. With the owner's rights, the view would show all rows to the role for reading.
create or replace view gaia.sign_ins with (security_invoker = true) as
select name, origins, saved_at, expires_at from gaia.browser_sign_in;
