-- $1 id, $2 the job that failed again, $3 term
update gaia.group_replay set state = 'failed', failed_job = $2
where id = $1 and state = 'running' and exists (select from gaia.leader where term = $3)
