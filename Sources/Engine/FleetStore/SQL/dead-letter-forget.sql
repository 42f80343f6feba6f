-- An operator has published the dead-lettered messages of these jobs again. A newer row stays: the copy was dead-lettered too.
-- $1 subsystems, $2 keys, $3 a time before the messages were published
delete from gaia.dead_letter where (subsystem, key) in (select * from unnest($1::text[], $2::text[])) and at < $3
