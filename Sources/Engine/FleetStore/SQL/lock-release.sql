-- Releases a lock, or leaves its queue. $1 name, $2 token
select gaia.lock_release($1, $2) as released
