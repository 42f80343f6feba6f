-- What the engine asks about other things than one job: see door.functions.sql.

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
