-- $1 service, $2 name
delete from gaia.instance where service = $1 and name = $2
