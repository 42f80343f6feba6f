-- Guards the transaction in which it runs: fails with SQLSTATE LK001 if the token is out of date. $1 name, $2 token
select gaia.lock_check($1, $2)
