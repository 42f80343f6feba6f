-- The nearest vectors, with pgvector. It takes the 300 whose signs differ least, from the index alone, and ranks these exactly.
-- $1 owner, $2 model, $3 vector, $4 ids, $5 whether only these pass (or else all others), $6 at most
select v.memory
from gaia.memory_vector v
where v.model + 0 = $2 and v.memory = any (array(
    select memory from gaia.memory_vector
    where owner = $1 and model = $2 and (memory in (select unnest($4::int8[]))) = $5
    order by signs <~> (select gaia.memory_signs($3::float8[]::real[]))
    limit 300))
order by v.embedding::vector <#> (select $3::float8[]::vector), v.memory desc
limit $6
