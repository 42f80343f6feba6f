-- No row: a replay of this group is running, or the same form was sent before.
-- $1 fingerprint, $2 actor, $3 cutoff, $4 the most jobs or null
insert into gaia.group_replay (fingerprint, actor, cutoff, jobs_max) values ($1, $2, least($3::timestamptz, now()), $4::int8)
on conflict do nothing
returning id
