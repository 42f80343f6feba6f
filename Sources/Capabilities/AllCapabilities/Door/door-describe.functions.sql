-- Describe it: what the capabilities know about a job, or about jobs that are still to come.
-- Door.swift has the rules of the door.

-- Returns the options that gaia.attach_options has stored. A member is null if the job does not have that option.
create or replace function gaia.attached_options(the_subsystem text, the_key text) returns table (options jsonb)
language sql stable as $$
    select ordering.options || family.options
    from gaia.order_options(the_subsystem, the_key) ordering, gaia.family_options(the_subsystem, the_key) family
$$;

-- Whether a job has got its subject from its parent.
create or replace function gaia.has_inherited_subject(job gaia.job) returns boolean
language sql stable as $$ select not job.is_plain and gaia.has_parents_subject(job) $$;

-- Whether an attempt has recorded a part of the job's work. Such a job must be able to finish or undo it.
create or replace function gaia.has_recorded_work(job gaia.job) returns boolean
language sql stable as $$ select not job.is_plain and gaia.has_steps(job.subsystem, job.key) $$;

-- How many parts of its work a job has recorded, and the token of its last attempt that has ended in a wait.
create or replace function gaia.recorded_work(the_subsystem text, the_key text) returns table (steps integer, waited_token bigint)
language sql stable as $$ select * from gaia.step_progress(the_subsystem, the_key) $$;

-- About how many bytes of recorded work a claim of this job must carry.
create or replace function gaia.recorded_bytes(the_subsystem text, the_key text) returns table (bytes bigint)
language sql stable as $$ select bytes from gaia.step_summary(the_subsystem, the_key) $$;

-- Lists what a job waits for between two attempts. `child_key` is null unless that is another job. is_stopping: it waits for that job to
-- stop. Unlike the other functions, this one can return any number of rows.
create or replace function gaia.waits_of(the_subsystem text, the_key text)
returns table (child_subsystem text, child_key text, is_stopping boolean)
language sql stable as $$ select * from gaia.step_waits(the_subsystem, the_key) $$;

-- Sums up those waits in a word for people, such as 'sleeping'. Null if there are none.
create or replace function gaia.name_of_wait(the_subsystem text, the_key text) returns text
language sql stable as $$ select gaia.step_wait_of(the_subsystem, the_key) $$;

-- When the fleet itself will send the job with this key, or null if it will not.
create or replace function gaia.expected_at(the_subsystem text, the_key text) returns timestamptz
language sql stable as $$ select gaia.tick_of(the_subsystem, the_key) $$;

-- Whether jobs of this type will be stored although nobody sends them.
create or replace function gaia.has_future_jobs(the_type text) returns boolean
language sql stable as $$ select exists (select from gaia.cron where type = the_type) $$;

-- Whether a request since this time cancels jobs without naming their keys. Such jobs can be in any queue.
create or replace function gaia.has_keyless_cancellation(since timestamptz) returns boolean
language sql stable as $$ select gaia.is_any_run_cancelled(since) $$;

-- Returns whom the target of a line under Activity is about, as hashes like those in gaia.job_people.
-- Null if the ledger does not have the job, the run or the schedule.
create or replace function gaia.people_of_target(verb text, target text, kind text) returns bigint[]
language sql stable as $$
    select case when kind = 'run' then gaia.people_of_run(target) when kind = 'bulk_action' then gaia.people_of_bulk_action(target)
        when verb like '% schedule' then gaia.people_of_schedule(target) else gaia.people_of_plain_target(verb, target, kind) end
$$;
