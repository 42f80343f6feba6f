-- What operators and features can learn about a job's steps beyond gaia.step_summary. These functions lock nothing.

-- Whether a signal was sent to this key. The job does not have to be stored.
create or replace function gaia.has_signals(the_subsystem text, the_key text) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.signal where key = the_key and subsystem = the_subsystem);
end $$;

-- How many steps a job has, and the size of their outputs. There is always one row.
create or replace function gaia.step_totals(the_subsystem text, the_key text) returns table (steps integer, output_bytes bigint)
language sql stable as $$ select steps, step_bytes from gaia.job_steps_of(the_subsystem, the_key) $$;

-- Returns the names of the steps that have begun, have no result, and must not run twice.
create or replace function gaia.started_step_names(the_subsystem text, the_key text) returns text[]
language sql stable as $$ select array(select name from gaia.steps_of(the_subsystem, the_key) where state = 'started' order by number) $$;

-- Returns the first child that a job is stopping and that has not ended yet, as SUBSYSTEM/KEY, or null.
create or replace function gaia.stopping_child_name(the_subsystem text, the_key text) returns text
language sql stable as $$
    select child.subsystem || '/' || child.key
    from gaia.steps_of(the_subsystem, the_key) step, gaia.job_by_key(step.child_subsystem, step.child_key) child
    where step.is_stopping and child.state not in ('succeeded', 'discarded', 'cancelled')
    order by step.number limit 1
$$;

-- Returns a job's steps with their times, for `JobTimeline`. There is always one row. If the job has more than `steps_max`, we list none.
-- - lacks_waits: the job has waited in a step that is not listed.
create or replace function gaia.step_timeline(the_subsystem text, the_key text, steps_max bigint)
returns table (lacks_waits boolean, steps json)
language sql stable as $$
    select waited_token is not null and recorded.steps > steps_max, (
        select coalesce(json_agg(step), '[]') from (
            select number, name, kind, token, gaia.microseconds(started_at) as began, gaia.microseconds(finished_at) as ended,
                case when gaia.is_undone(stored) then 'undone' when is_skipped then 'skipped' else state end as state
            from gaia.steps_of(the_subsystem, the_key) stored where recorded.steps between 1 and steps_max) step)
    from gaia.job_steps_of(the_subsystem, the_key) recorded
$$;

-- Returns the subsystem of each job that `SQL.slowEndings` counts.
create or replace function gaia.slow_endings(at_most bigint) returns table (subsystem text)
language sql stable as $$
    select subsystem from gaia.job_steps slow
    where ending_since < now() - interval '15 minutes' and (select finished_at is null from gaia.job_by_key(slow.subsystem, slow.key))
    order by ending_since limit at_most
$$;

create or replace function gaia.count_outstanding_undos(the_subsystem text, the_key text) returns integer
language plpgsql stable as $$
begin
    return (select count(*) from gaia.outstanding_undos(the_subsystem, the_key));
end $$;
