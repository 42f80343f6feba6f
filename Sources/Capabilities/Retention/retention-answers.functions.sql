-- What retention answers when the door asks about a job: see Door.swift.

create or replace function gaia.filing_of(the_subsystem text, the_key text) returns setof gaia.kept_job
language sql stable as $$ select * from gaia.kept_job where key = the_key and subsystem = the_subsystem offset 0 $$;

-- Corrects the time of a filed job if its new state has a different one, or if it has ended and no time runs for it yet.
create or replace function gaia.refile_job(job gaia.job) returns void
language plpgsql as $$
declare
    filed gaia.kept_job;
begin
    select * into filed from gaia.kept_job where key = job.key and subsystem = job.subsystem;
    if not found then
        return;
    elsif job.finished_at is not null and filed.kept_from is null or filed.kept_as <> (select kept_as from gaia.kept_as(job)) then
        perform gaia.file_jobs(job.subsystem, array[job.key]);
    end if;
end $$;

-- Starts the time of those of these jobs that were filed before they ended, and have succeeded.
create or replace function gaia.refile_succeeded(subsystems text[], keys text[]) returns void
language plpgsql set plan_cache_mode = force_generic_plan as $$
begin
    perform gaia.file_jobs(filed.subsystem, array[filed.key])
    from unnest(subsystems, keys) as given (subsystem, key), gaia.filing_of(given.subsystem, given.key) filed
    where kept_from is null and (select state = 'succeeded' from gaia.job_by_key(filed.subsystem, filed.key));
end $$;

create or replace function gaia.delete_filings(the_subsystem text, keys text[]) returns void
language plpgsql as $$
begin
    delete from gaia.kept_job where key = any (keys) and subsystem = the_subsystem;
end $$;

-- Returns the options of a new job without its group and its run, whose names often contain a person's id. If the run has no job, we also
-- remove the name from its cancellation. A repeat of a stored job changes nothing.
create or replace function gaia.without_relations(job gaia.new_job) returns jsonb
language plpgsql as $$
declare
    the_run constant pg_catalog.text := job.options ->> 'run';
begin
    update gaia.run_cancellation set run = null, reason = '(erased)'
    where hash = gaia.text_hash(the_run) and not exists (select from gaia.job_family where run = the_run)
      and not exists (select from gaia.job_by_key(job.subsystem, job.key));
    return job.options - '{group,group_failure,debounce_ms,debounce_max_ms,run}'::text[];
end $$;
