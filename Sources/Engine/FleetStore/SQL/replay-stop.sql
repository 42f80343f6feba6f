-- An operator stops a replay. Jobs of the current wave still run.
-- $1 fingerprint
update gaia.group_replay set state = 'stopped' where fingerprint = $1 and state = 'running'
