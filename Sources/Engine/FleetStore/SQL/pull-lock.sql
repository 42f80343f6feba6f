-- Locks the jobs that an epoch runs under these tokens, for the following statements of the transaction.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens
select
from (
    select * from unnest($3::text[], $4::text[], $5::int8[]) as u (subsystem, key, token) order by subsystem, key
) n
cross join lateral (
    select from gaia.job
    where subsystem = n.subsystem and key = n.key and token = n.token and worker = $1 and epoch = $2
    for no key update
) j
