-- Stores the progress of running jobs, each only if the token still owns the job.
-- $1 subsystems, $2 keys, $3 tokens, $4 documents
update gaia.job j set progress = p.document::jsonb || jsonb_build_object('at', gaia.time_text(now()))
from (
    select * from unnest($1::text[], $2::text[], $3::int8[], $4::text[]) as u (subsystem, key, token, document)
    order by subsystem, key
) p
where j.subsystem = p.subsystem and j.key = p.key and j.token = p.token and j.state = 'running'
