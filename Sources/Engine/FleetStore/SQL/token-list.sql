-- All access tokens, without their hashes.
select id, name, subsystems, worker_name, created_at, role, services from gaia.access_token order by name
