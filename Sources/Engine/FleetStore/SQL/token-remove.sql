-- Its workers can no longer renew their leases, so their jobs go to others.
-- $1 name
delete from gaia.access_token where name = $1
