-- Who sent a job. The rules are in senders.functions.sql.

-- name: senderRefusal
-- $1 subsystem, $2 key, $3 the kind of the grant, $4 the name
select gaia.sender_refusal($1, $2, $3, $4);

-- name: senderSet
-- $1 subsystem, $2 key, $3 sender
update gaia.job set sender = $3 where subsystem = $1 and key = $2;
