-- Ends claims after complete.sql: see gaia.end_claim.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens, $6 verb, $7 notes
select e.new_state, e.is_new
from (
    select * from unnest($3::text[], $4::text[], $5::int8[], $7::text[]) with ordinality as u (subsystem, key, token, note, position)
    order by subsystem, key
) n
cross join lateral gaia.end_claim($1, $2, n.subsystem, n.key, n.token, $6, n.note) e
order by n.position
