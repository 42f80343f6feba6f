-- Store it: what the capabilities do when a job is enqueued, and when its key is used again.
-- Door.swift has the rules of the door.

-- Raises an error unless the options that the engine does not know are valid. Returns all options as we store them.
create or replace function gaia.checked_attached_options(options jsonb) returns jsonb
language plpgsql immutable as $$
begin
    if options ? 'run' then
        options := gaia.checked_run_option(options);
    end if;
    if options ?| '{priority,group,group_failure,debounce_ms,debounce_max_ms}' then
        return gaia.checked_order(options);
    end if;
    return options;
end $$;

-- Whether a subsystem can honour these options of a new job.
create or replace function gaia.can_honour(the_subsystem text, options jsonb) returns boolean
language sql stable as $$ select gaia.can_order(the_subsystem, options) $$;

-- Stores the options of new jobs that the engine does not know. `used` has a member for each that any of the jobs has.
create or replace function gaia.attach_options(jobs gaia.new_job[], used jsonb) returns void
language plpgsql as $$
begin
    if used ?| '{priority,group,debounce_ms}' then
        perform gaia.store_orders(jobs);
    end if;
    if used ? 'run' then
        perform gaia.store_families(jobs);
    end if;
end $$;

-- SQL has just stored this job. Raises an error if its subsystem cannot honour its options. Otherwise this does gaia.jobs_arrived.
create or replace function gaia.job_enqueued(job gaia.new_job) returns void
language sql as $$ select case when job.options ?| '{priority,group}' then gaia.order_enqueued(job) end $$;

-- This transaction has stored these jobs, which have arrived in this order.
create or replace function gaia.jobs_arrived(subsystems text[], keys text[]) returns void
language sql as $$ select gaia.reserve_places(subsystems, keys) $$;

-- Makes a job that this transaction has stored wait for the jobs in `after`. Returns false, and deletes the job, if that is a cycle.
create or replace function gaia.put_after(the_subsystem text, the_key text, after jsonb) returns boolean
language sql as $$ select gaia.make_wait(the_subsystem, the_key, after) $$;

-- Whether a job waits, or has waited, for all jobs in `after`.
create or replace function gaia.comes_after(the_subsystem text, the_key text, after jsonb) returns boolean
language sql stable as $$ select gaia.has_dependencies(the_subsystem, the_key, after) $$;

-- This transaction meant to store these jobs. Deletes and returns its new jobs that wait for one that it has not stored.
create or replace function gaia.withdraw_jobs_after(subsystems text[], keys text[]) returns table (subsystem text, key text)
language sql as $$ select * from gaia.withdraw_dependents(subsystems, keys) $$;

-- Whether a capability still needs a job that has ended without running, so that no new job can have its key.
create or replace function gaia.holds_key(job gaia.job) returns boolean
language sql stable as $$
    select not job.is_plain
        and (gaia.is_in_backlog(job.subsystem, job.key) or (select is_called from gaia.job_family_of(job.subsystem, job.key)))
$$;

-- These jobs were deleted, so that new jobs can have their keys. Ask this about a plain job too.
create or replace function gaia.keys_freed(subsystems text[], keys text[]) returns void
language sql as $$ select gaia.forget_signals(subsystems, keys) $$;

-- A running job names this key as an upstream job. Deletes a job that is left over under it.
create or replace function gaia.clear_upstream_key(parent gaia.job, the_subsystem text, the_key text) returns void
language sql as $$ select gaia.delete_left_over(parent, the_subsystem, the_key) $$;

-- A running job enqueues a child under a key that is taken. True if the child replaces a job: call gaia.job_replaced when it is stored.
create or replace function gaia.clear_child_key(parent gaia.job, child jsonb, after jsonb) returns boolean
language sql as $$ select gaia.make_room(parent, child, after) $$;

-- A new job has replaced one that others may have waited for.
create or replace function gaia.job_replaced(the_subsystem text, the_key text) returns void
language sql as $$ select gaia.recall_dependents(the_subsystem, the_key) $$;
