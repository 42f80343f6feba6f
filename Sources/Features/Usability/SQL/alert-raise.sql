-- $1 class, $2 learner, $3 reasons
select usability.raise_alert($1, $2, $3::jsonb)
