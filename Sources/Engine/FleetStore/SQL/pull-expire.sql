-- Whether the leader can end an attempt: it still leads, and no progress was reported since it looked.
-- $1 term, $2 subsystem, $3 key, $4 token, $5 extensions, or null for any
select from gaia.pull_claim
where subsystem = $2 and key = $3 and token = $4 and extensions = coalesce($5::int8, extensions)
  and exists (select from gaia.leader where term = $1)
