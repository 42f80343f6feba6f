-- How the leader publishes the events of gaia.outbox.

-- name: outboxRead :many
-- The oldest events that are not published yet.
select id, at, topic, type, subject, data::text, is_mandatory
from gaia.outbox
where exists (select from gaia.leader where term = @term) and (not_before > now()) is not true
order by id
limit @limit;

-- name: outboxDelete :count
-- Deletes events that the broker has confirmed. We do not check the leader's term, because these events are published in any case.
delete from gaia.outbox where id = any (@ids::int8[]);

-- name: outboxPostpone :count
-- The broker has refused these events. The pause is as long as the event's age, so it doubles with each try, up to an hour.
update gaia.outbox set not_before = now() + least(greatest(now() - at, interval '1 second'), interval '1 hour')
where id = any (@ids::int8[]);
