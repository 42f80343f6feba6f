-- Notes that the messages of these jobs are dead-lettered, unless the ledger has the jobs.
-- $1 subsystems, $2 keys
insert into gaia.dead_letter (subsystem, key)
select distinct subsystem, key from unnest($1::text[], $2::text[]) as m (subsystem, key)
where not exists (select from gaia.job j where j.subsystem = m.subsystem and j.key = m.key offset 0)
order by subsystem, key
on conflict (subsystem, key) do update set at = now(), dropped_at = null
