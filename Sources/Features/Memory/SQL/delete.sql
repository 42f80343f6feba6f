-- $1 principal; $2 user or $3 id
select gaia.memory_delete($1, $2::text, $3::int8)
