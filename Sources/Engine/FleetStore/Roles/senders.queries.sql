-- Who sent a job. The rules are in senders.functions.sql.

-- name: senderRefusal :one
-- null: refusal
-- @kind: that of the grant.
select gaia.sender_refusal(@subsystem, @key, @kind, @name) as refusal;

-- name: senderSet :count
update gaia.job set sender = @sender where subsystem = @subsystem and key = @key;

-- name: namesRefusal :optional
-- null: refusal
select gaia.names_refusal(coalesce(job.sender, job.producer), @kinds, @names) as refusal from gaia.job_by_key(@subsystem, @key) job;
