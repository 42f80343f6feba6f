-- What retention and an erasure need to know about steps and signals, and how they remove them. Callers must have locked the jobs.
--
-- The functions that return a table are inlined. A plain job can have signals, because they can come before it.

-- How much work it is to delete a job's steps. Each step and 25 bytes of output count as 1.
create or replace function gaia.weight_of_steps(the_subsystem text, the_key text) returns table (weight bigint)
language sql stable as $$ select steps + step_bytes / 25 from gaia.job_steps_of(the_subsystem, the_key) $$;

-- Whether a job has ever begun a step or a wait, even if that has no row any more.
create or replace function gaia.has_begun_steps(the_subsystem text, the_key text) returns table (has_begun boolean)
language sql stable as $$ select steps_begun > 0 from gaia.job_steps_of(the_subsystem, the_key) $$;

-- Whether a job that has called this one still waits for its result, or for it to stop.
create or replace function gaia.has_waiting_caller(the_subsystem text, the_key text) returns table (is_awaited boolean)
language sql stable as $$ select exists (select from gaia.calls_of(the_subsystem, the_key) where state = 'waiting' or is_stopping) $$;

-- Returns the jobs whose steps have a copy of this job's output or error.
create or replace function gaia.callers_with_copy(the_subsystem text, the_key text) returns table (subsystem text, key text)
language sql stable as $$ select subsystem, key from gaia.calls_of(the_subsystem, the_key) where output <> 'null' $$;

-- Erases those copies.
create or replace function gaia.erase_copied_results(the_subsystem text, the_key text) returns void
language plpgsql as $$
begin
    update gaia.step set output = gaia.erased_output(state, output)
    where child_key = the_key and child_subsystem = the_subsystem and output <> gaia.erased_output(state, output);
end $$;

-- Deletes the steps of jobs that stay.
create or replace function gaia.remove_steps(the_subsystem text, keys text[]) returns void
language plpgsql strict as $$
begin
    delete from gaia.step where key = any (keys) and subsystem = the_subsystem;
    update gaia.job_steps set steps = 0, steps_started = 0, step_bytes = 0 where key = any (keys) and subsystem = the_subsystem;
end $$;

-- Returns the key of each signal that one of these jobs has. The last condition saves all lookups if nobody uses signals.
create or replace function gaia.signalled_among(the_subsystem text, keys text[]) returns table (key text)
language sql stable as $$
    select key from gaia.signal where key = any (keys) and subsystem = the_subsystem and exists (select from gaia.signal)
$$;

-- Removes the payloads of the signals of these jobs. We keep their keys, so that we still recognise a repeated signal.
create or replace function gaia.empty_signals(the_subsystem text, keys text[]) returns void
language plpgsql as $$
begin
    update gaia.signal set payload = null where key = any (keys) and subsystem = the_subsystem;
end $$;

create or replace function gaia.delete_signals(the_subsystem text, keys text[]) returns void
language plpgsql as $$
begin
    delete from gaia.signal where key = any (keys) and subsystem = the_subsystem;
end $$;

-- Whether gaia.delete_early_signals can have work for this time.
create or replace function gaia.has_early_signals(sent_before timestamptz) returns boolean
language sql stable as $$ select exists (select from gaia.signal where is_early and sent_at < sent_before) $$;

-- Deletes old signals whose job never arrived, and returns how many it has looked at. If the job has arrived, we clear `is_early`, and the
-- signal then stays as long as the job does. We skip the subsystems in `spared`. You need not lock any job.
create or replace function gaia.delete_early_signals(sent_before timestamptz, spared text[], signals_max integer) returns bigint
language sql as $$
    with old as materialized (
        select key, number, exists (select from gaia.job_by_key(signal.subsystem, signal.key)) as has_job
        from gaia.signal
        where is_early and sent_at < sent_before and subsystem <> all (spared)
        order by sent_at
        limit signals_max
        for update skip locked
    ), kept as (
        update gaia.signal set is_early = false
        where key = any (array(select key from old where has_job)) and number = any (array(select number from old where has_job))
    ), gone as (
        delete from gaia.signal
        where key = any (array(select key from old where not has_job)) and number = any (array(select number from old where not has_job))
    )
    select count(*) from old
$$;
