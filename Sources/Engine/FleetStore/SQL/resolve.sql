-- A decision about an earlier run must not count for a later one, so the operator can name the fencing token that they saw.
-- $1 subsystem, $2 key, $3 decision, $4 output, $5 reason, $6 token or null
select case when $6::int8 <> (select token from gaia.job where subsystem = $1 and key = $2 for no key update) then 'changed'
    else gaia.resolve($1, $2, $3, $4, $5) end as answer
