-- A token of pull workers or services. $1 hash
select id, name, subsystems, worker_name, created_at, role, services from gaia.access_token where hash = $1 and role is null
