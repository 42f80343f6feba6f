-- The questions that workflows ask: see door.functions.sql.

-- DESCRIBE IT

-- How many parts of its work a job has recorded, and the token of its last attempt that has ended in a wait.
create or replace function gaia.recorded_work(the_subsystem text, the_key text) returns table (steps integer, waited_token bigint)
language sql stable as $$ select steps, waited_token from gaia.job_steps_of(the_subsystem, the_key) $$;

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

-- IS IT NEEDED

-- Whether a job that has called this one can still use its result.
create or replace function gaia.is_result_wanted(job gaia.job) returns boolean
language sql stable as $$ select gaia.is_wanted(job, false) $$;

-- A locked job is about to be cancelled with its run. True means that another job needs it, so that you must leave it alone.
create or replace function gaia.spare_job(locked gaia.job) returns boolean
language sql as $$ select gaia.hand_over(locked) $$;

-- The same for all jobs of a run, in the transaction that cancels it. It locks the jobs itself.
create or replace function gaia.spare_jobs_of_run(the_run text) returns void
language sql as $$ select gaia.spare_shared_children(the_run) $$;

-- `dependent` has stopped waiting for this job, which may have gone on only for its sake. False means that it is locked: ask again later.
create or replace function gaia.release_job(the_subsystem text, the_key text, dependent text) returns boolean
language sql as $$ select gaia.release_child(the_subsystem, the_key, dependent) $$;
