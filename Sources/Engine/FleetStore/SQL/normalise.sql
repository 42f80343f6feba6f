-- Writes the normalised payloads of jobs from SQL. A job that cannot run as given is discarded and returned without a payload. A
-- job that has ended meanwhile, for example because it was cancelled, keeps its state. Locked jobs are left to the next round.
-- $1 subsystems, $2 keys, $3 normalised payloads, $4 error codes and $5 messages, or null; $6 term
update gaia.job j
set payload = coalesce(s.payload, j.payload),
    payload_hash = sha256(convert_to(coalesce(s.payload, j.payload), 'UTF8')),
    backoff = case when s.code is null then j.backoff end,
    state = case when s.code is null or j.finished_at is not null then j.state else 'discarded' end,
    not_before = case when s.code is null then j.not_before end,
    finished_at = case when s.code is null then j.finished_at else coalesce(j.finished_at, now()) end,
    errors = case when s.code is null or j.finished_at is not null then j.errors
        else gaia.with_error(j.errors, jsonb_build_object('kind', 'permanent', 'code', s.code, 'message', s.flaw,
            'attempt', 0, 'worker', '', 'at', gaia.time_text(now()))) end
from (
    select * from unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[])
        as u (subsystem, key, payload, code, flaw)
    cross join lateral (select from gaia.job where subsystem = u.subsystem and key = u.key for no key update skip locked) locked
) s
where j.subsystem = s.subsystem and j.key = s.key
  and (j.payload_hash is null or s.code is not null and j.state in ('scheduled', 'queued', 'retrying'))
  and exists (select from gaia.leader where term = $6)
returning j.subsystem, j.key, case when j.state <> 'discarded' then j.payload end as payload
