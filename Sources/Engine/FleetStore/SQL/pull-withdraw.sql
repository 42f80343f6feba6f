-- $1 worker, $2 epoch, $3 request
select gaia.withdraw_claims($1, $2, $3)::text
