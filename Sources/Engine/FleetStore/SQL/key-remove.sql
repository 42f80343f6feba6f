-- $1 id
delete from gaia.api_key where id = $1
