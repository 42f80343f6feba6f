-- The learners who are present, but have done nothing for 30 seconds.
select class, learner from usability.member where state <> 'away' and active_at < now() - interval '30 seconds'
