-- The number of jobs by subsystem and state.
select subsystem, state, count(*) as jobs from gaia.job group by subsystem, state order by subsystem, state
