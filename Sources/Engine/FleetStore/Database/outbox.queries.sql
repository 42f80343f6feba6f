-- How the leader publishes the events of gaia.outbox.

-- name: outboxRead
-- The oldest events that are not published yet.
-- $1 term, $2 at most
select id, at, topic, type, subject, data::text, is_mandatory
from gaia.outbox
where exists (select from gaia.leader where term = $1) and (not_before > now()) is not true
order by id
limit $2;

-- name: outboxDelete
-- Deletes events that the broker has confirmed. We do not check the leader's term, because these events are published in any case.
-- $1 ids
delete from gaia.outbox where id = any ($1::int8[]);

-- name: outboxPostpone
-- The broker has refused these events. The pause is as long as the event's age, so it doubles with each try, up to an hour.
-- $1 ids
update gaia.outbox set not_before = now() + least(greatest(now() - at, interval '1 second'), interval '1 hour') where id = any ($1::int8[]);
