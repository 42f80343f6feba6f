-- $1 learner
select events, jobs_left from usability.forget($1)
