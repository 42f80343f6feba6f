-- A page of a user's memories, the newest first.
-- $1 to $6 the filters, $7 principal, $8 user, $9 below this id, $10 at most
select gaia.memory_document(m)
from gaia.memory m
where m.owner = (select id from gaia.memory_user where principal = $7 and name = $8) and m.id < $9
  and gaia.memory_passes(m, $1::text, $2::text[], $3::text, $4::timestamptz, $5::timestamptz, $6)
order by m.id desc
limit $10
