-- $1 principal, $2 id; each of these or null: $3 type, $4 content, $5 tags, $6 metadata, $7 session, $8 source
select gaia.memory_change($1, $2, $3::text, $4::text, $5::text[], $6::text::json, $7::text, $8::text)
