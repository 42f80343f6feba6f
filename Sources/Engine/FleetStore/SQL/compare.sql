-- Compares jobs with those that exist under their keys. If the type is the same but the payload's text differs, the stored
-- payload is returned, since both may have the same content. If a job was discarded before it ran, its key is free for another
-- job.
-- $1 subsystems, $2 keys, $3 types, $4 payloads
select w.position, j.state, j.type = w.type as same_type,
    -- A job from SQL has no hash until its payload is normalised.
    case when not coalesce(j.payload_hash = sha256(convert_to(w.payload, 'UTF8')), j.payload = w.payload) then j.payload
        end as payload,
    j.state = 'discarded' and j.claimed_at is null as is_free,
    -- False if somebody changed the payload by hand.
    coalesce(j.payload_hash = sha256(convert_to(j.payload, 'UTF8')), true) as is_sound
from gaia.job j
join unnest($1::text[], $2::text[], $3::text[], $4::text[]) with ordinality as w (subsystem, key, type, payload, position)
  on j.subsystem = w.subsystem and j.key = w.key
