-- The rest of this transaction waits only a moment for a lock.
select set_config('lock_timeout', '10ms', true)
