-- Who can call which function, also those of the capabilities: see rights.functions.sql.

-- Whether a group role of configs/postgresql/roles.sql can call a function. `part` is the role's name without the prefix.
create or replace function gaia.can_call(part text, routine pg_catalog.pg_proc) returns boolean
language sql stable as $$
    select routine.prorettype <> 'trigger'::regtype and case part
        when 'runtime' then true
        -- A function that runs with the caller's rights cannot write for a reader. Every command that changes something calls
        -- gaia.find_request first. We refuse that one, so that the command names the missing role, whatever else is wrong with it.
        when 'reader' then not routine.prosecdef and name <> 'gaia.find_request' or name in ('gaia.wal_timeline', 'gaia.erased_among')
        when 'enqueue' then name in ('gaia.enqueue', 'gaia.enqueue_after', 'gaia.enqueue_json')
        when 'signal' then name = 'gaia.signal'
        when 'step' then name = 'gaia.record_step'
        when 'lock' then name in (
            'gaia.lock_try', 'gaia.lock_queue', 'gaia.lock_poll', 'gaia.lock_renew', 'gaia.lock_release', 'gaia.lock_check') end
    from concat(routine.pronamespace::regnamespace, '.', routine.proname) as name
$$;
