-- An operator deletes the dead-lettered messages of these jobs. Those that the broker has dead-lettered have no row yet.
-- $1 subsystems, $2 keys
insert into gaia.dead_letter (subsystem, key, dropped_at)
select distinct subsystem, key, now() from unnest($1::text[], $2::text[]) as m (subsystem, key)
where not exists (select from gaia.job j where j.subsystem = m.subsystem and j.key = m.key offset 0)
order by subsystem, key
on conflict (subsystem, key) do update set dropped_at = now()
