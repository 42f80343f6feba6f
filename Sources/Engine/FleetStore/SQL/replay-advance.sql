-- Replays the next wave of a group, or ends the replay if no job is left. It names the last wave, so a repeat changes nothing.
-- Locked jobs are left to a later wave.
-- $1 id, $2 waves so far, $3 size of the wave, $4 term
with replay as materialized (
    select * from gaia.group_replay
    where id = $1 and waves = $2 and state = 'running' and exists (select from gaia.leader where term = $4)
    for update
), locked as materialized (
    select d.*
    from replay r
    cross join lateral (
        select subsystem, key from gaia.discarded_job d
        where fingerprint = r.fingerprint and at < r.cutoff
          and exists (select from gaia.job j where j.subsystem = d.subsystem and j.key = d.key for no key update skip locked)
        order by at
        limit least($3::int8, r.jobs_max - r.replayed)
    ) d
), next_wave as materialized (
    -- The count makes sure that all jobs are locked before anything that belongs to them.
    select subsystem || '/' || key as job from locked
    where (select count(*) from locked) > 0 and gaia.replay(subsystem, key) = 'replayed'
)
update gaia.group_replay g
set state = case when exists (select from locked) or (g.replayed < g.jobs_max) is not false and exists (
            select from gaia.discarded_job d join gaia.job j using (subsystem, key)
            where d.fingerprint = g.fingerprint and d.at < g.cutoff)
        then 'running' else 'done' end,
    waves = g.waves + (exists (select from next_wave))::integer,
    replayed = g.replayed + (select count(*) from next_wave),
    wave = array(select job from next_wave)
where g.id = (select id from replay)
