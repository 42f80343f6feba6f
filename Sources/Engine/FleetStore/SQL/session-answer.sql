-- Answers the question of a session. It gets the answer with its next renewal.
-- $1 name, $2 answer, $3 the SHA-256 of the question that the operator saw, or null
update gaia.pull_worker set answer = $2
where worker = (select id from gaia.live_pull_worker where name = $1) and question is not null
  and ($3::text is null or $3 = encode(sha256(convert_to(question, 'UTF8')), 'hex'))
