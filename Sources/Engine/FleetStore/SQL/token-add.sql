-- No row: the name is taken.
-- $1 name, $2 hash, $3 subsystems, $4 worker name, $5 role, $6 services
insert into gaia.access_token (name, hash, subsystems, worker_name, role, services) values ($1, $2, $3, $4, $5, $6)
on conflict (name) do nothing
returning id
