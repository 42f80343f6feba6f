-- $1 host or empty, $2 prefix
delete from gaia.route where host = $1 and prefix = $2
