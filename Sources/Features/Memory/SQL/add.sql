-- $1 principal, $2 user, $3 type, $4 content, $5 language, $6 tags, $7 metadata, $8 session, $9 source, $10 the memory that it
-- replaces or null, $11 the most memories of a user, $12 the key of the job or null
select document, is_new from gaia.memory_add($1, $2, $3, $4, $5, $6, $7::text::json, $8, $9, $10::int8, $11, $12::text)
