-- $1 learner, $2 whether it is granted
select usability.set_consent($1, $2)
