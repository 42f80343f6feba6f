-- A user's vectors that were added after a version.
-- $1 owner, $2 model, $3 version, $4 at most
select memory, version, embedding from gaia.memory_vector
where owner = $1 and model = $2 and version > $3
order by version
limit $4
