-- $1 subsystem, $2 key and $3 token of the attempt, $4 traceparent, $5 jobs, $6 what they wait for, $7 subsystem and $8 key of the
-- job that waits for them, or null, $9 always
select gaia.fan_out($1, $2, $3, $4, $5::text::jsonb, $6::text::jsonb, $7, $8, $9) as answer
