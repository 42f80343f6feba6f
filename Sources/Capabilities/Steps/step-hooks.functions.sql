-- What lower folders ask about steps. Schema.swift says why this has a file of its own.

-- Describes a step whose record this release does not know, or returns null. A later release can add kinds and states, and its records stay
-- if you roll it back. We cannot tell whether such a step has had its effect, so its job must not run.
create or replace function gaia.unknown_step(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (
        select min(format('the step ''%s'' has the unknown %s; upgrade the fleet, and retry the job', name, flaw))
        from gaia.step, lateral (
            select case
                when kind not in ('step', 'sleep', 'signal', 'call', 'all', 'first') then format('kind ''%s''', kind)
                when state not in (
                    'running', 'started', 'retrying', 'waiting', 'succeeded', 'failed', 'timed-out', 'withdrawn', 'again', 'skipped',
                    'erased', 'unstorable', 'removed') then format('state ''%s''', state)
                when undo not in ('on-cancel', 'on-failure') then format('undo ''%s''', undo) end as flaw) checked
        where key = the_key and subsystem = the_subsystem and flaw is not null);
end $$;

-- Returns the name of a step that has begun and has no result, or null.
create or replace function gaia.interrupted_step(the_subsystem text, the_key text) returns text
language plpgsql stable as $$
begin
    return (select min(name) from gaia.step where key = the_key and subsystem = the_subsystem and state = 'started');
end $$;
