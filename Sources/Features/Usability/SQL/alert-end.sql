-- $1 class, $2 learner, $3 outcome
select usability.end_alert($1, $2, $3)
