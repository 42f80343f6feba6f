-- $1 subsystem, $2 urgent, $3 the marker's time
update gaia.queue set marked_at = $3 where subsystem = $1 and urgent = $2
