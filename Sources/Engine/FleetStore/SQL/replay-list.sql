-- The running replays, then the latest others.
-- $1 fingerprint or null, $2 the most running ones, $3 the most others
(select * from (
    -- If there are more, each still gets its turn.
    select * from gaia.group_replay where state = 'running' and fingerprint = coalesce($1::text, fingerprint) order by random() limit $2
) running order by fingerprint)
union all
(select * from gaia.group_replay where state <> 'running' and fingerprint = coalesce($1::text, fingerprint)
    order by id desc limit $3)
