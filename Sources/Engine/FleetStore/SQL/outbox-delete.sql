-- Deletes events that the broker has confirmed. It needs no term: they are published, whoever leads now.
-- $1 ids
delete from gaia.outbox where id = any ($1::int8[])
