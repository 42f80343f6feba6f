-- $1 the key of the job, $2 ids, $3 their vectors, one after another
select gaia.memory_save_vectors($1, $2, $3::float8[]::real[])
