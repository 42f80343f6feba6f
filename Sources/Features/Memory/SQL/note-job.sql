-- $1 the key of the job, $2 owner, $3 ids
select gaia.memory_note_job($1, $2, $3)
