-- $1 class, $2 the time of a snapshot
select h.* from usability.snapshot s, jsonb_to_recordset(s.heat) as h (lesson text, item text, learners int8, struggled int8)
where s.class = $1 and s.at = $2
