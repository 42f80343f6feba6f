-- Reads and recomputes a job's row in gaia.job_steps. The functions of this folder pass that row on as `summary`.

create or replace function gaia.job_steps_of(the_subsystem text, the_key text) returns setof gaia.job_steps
language sql stable as $$
    select the_subsystem, the_key, coalesce(steps, 0), coalesce(steps_started, 0), coalesce(step_bytes, 0), coalesce(steps_begun, 0),
        waited_token, resumed_token, deferred_token, steps_doubted is true, undos_doubted is true, ending, ends_as, ending_error,
        ending_since
    from (select) job left join (select * from gaia.job_steps where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;

-- Whether a job in this phase winds down. The phase is null unless the job's end is decided.
create or replace function gaia.is_undoing(ending gaia.ending_phase) returns boolean
language sql immutable as $$ select (ending in ('undoing', 'replayed')) is true $$;

-- Converts `ends_as` to the final state of the job.
create or replace function gaia.state_of_end(ends_as text) returns text
language sql immutable as $$ select case ends_as when 'dropped' then 'discarded' else ends_as end $$;

-- What code outside this folder can know of a job's steps. There is always one row.
-- - has_steps: it has recorded a step. may_have_steps: it has, or a failover may have lost some, or it winds down.
-- - bytes: about how large its steps are in a claim. The 100 bytes are for the name, the kind and the state of a step.
-- - ends_as: its final state, if that is already decided. undo_reason: why it winds down, or null if it does not.
create or replace function gaia.step_summary(the_subsystem text, the_key text)
returns table (
    has_steps boolean, may_have_steps boolean, has_started_step boolean, bytes bigint, waited_token bigint, ends_as text, undo_reason text)
language sql stable as $$
    select steps > 0, steps > 0 or steps_doubted or ending is not null, steps_started > 0, step_bytes + 100 * steps, waited_token,
        gaia.state_of_end(ends_as), case when gaia.is_undoing(ending) then coalesce(ending_error ->> 'message', 'cancelled') end
    from gaia.job_steps_of(the_subsystem, the_key)
$$;

-- Returns why a job winds down, or null if it does not.
create or replace function gaia.undo_reason(job gaia.job) returns text
language sql stable as $$ select undo_reason from gaia.step_summary(job.subsystem, job.key) $$;

-- Recomputes the step counters of a locked job. Call it when you have changed its steps without gaia.store_step.
create or replace function gaia.count_steps(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    insert into gaia.job_steps (subsystem, key, steps, steps_started, step_bytes)
    select the_subsystem, the_key, coalesce(max(number), 0), count(*) filter (where state = 'started'),
        coalesce(sum(octet_length(output)), 0)
    from gaia.step where key = the_key and subsystem = the_subsystem
    on conflict (key, subsystem) do update
    set steps = excluded.steps, steps_started = excluded.steps_started, step_bytes = excluded.step_bytes;
    perform case when is_plain then gaia.attach(array[the_subsystem], array[the_key]) end, case when erased then gaia.erase_steps(job) end
    from gaia.job_by_key(the_subsystem, the_key) job;
end $$;
