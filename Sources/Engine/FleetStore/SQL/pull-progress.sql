-- Extends the claims that the epoch still owns, and stores their progress. A report without a fraction keeps the last one.
-- $1 worker, $2 epoch, $3 subsystems, $4 keys, $5 tokens, $6 fractions, $7 notes, $8 the longest note in gaia.job
with extended as (
    update gaia.pull_claim c set extensions = c.extensions + 1
    from unnest($3::text[], $4::text[], $5::int8[], $6::float8[], $7::text[]) as n (subsystem, key, token, fraction, note)
    where c.subsystem = n.subsystem and c.key = n.key and c.token = n.token and c.worker = $1 and c.epoch = $2
    returning n.*
)
update gaia.job j
set progress = jsonb_strip_nulls(jsonb_build_object(
    'fraction', coalesce(to_jsonb(round(e.fraction::numeric, 4)::float8), j.progress -> 'fraction', '0'),
    'note', coalesce(left(e.note, $8), j.progress ->> 'note'), 'at', gaia.time_text(now())))
from extended e
where j.subsystem = e.subsystem and j.key = e.key
returning j.subsystem, j.key, (j.progress - 'at')::text, gaia.add_note(j.subsystem, j.key, $1, e.note)::text
