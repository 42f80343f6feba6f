-- How the leader publishes the events of gaia.outbox.

-- name: outboxRead
-- The oldest events that are not published yet.
-- $1 term, $2 at most
select id, at, topic, type, subject, data::text, is_mandatory
from gaia.outbox
where exists (select from gaia.leader where term = $1)
order by id
limit $2;

-- name: outboxDelete
-- Deletes events that the broker has confirmed. We do not check the leader's term, because these events are published in any case.
-- $1 ids
delete from gaia.outbox where id = any ($1::int8[]);
