-- A token for the dashboard. $1 id or null, $2 hash or null
select id, name, role, hash from gaia.access_token where (id = $1::int8 or hash = $2::text) and role is not null
