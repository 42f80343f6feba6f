-- The oldest events that are not published yet.
-- $1 term, $2 at most
select id, at, topic, type, subject, data::text
from gaia.outbox
where exists (select from gaia.leader where term = $1)
order by id
limit $2
