-- An operator publishes the dead-lettered messages of these jobs again.
-- $1 subsystems, $2 keys
delete from gaia.dead_letter where (subsystem, key) in (select * from unnest($1::text[], $2::text[]))
