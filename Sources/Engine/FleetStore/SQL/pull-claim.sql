-- $1 access token, $2 worker, $3 epoch, $4 request, $5 poll, $6 at most, $7 affinity wait in ms, $8 time limit in ms
select the_poll, status, jobs
from gaia.claim_offers($1, $2, $3, $4, $5, $6, $7 * interval '1 millisecond', $8 * interval '1 millisecond')
