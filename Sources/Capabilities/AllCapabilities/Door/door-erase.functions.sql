-- Erase it: a person is erased, or a job is deleted.
-- Door.swift has the rules of the door.

-- A person is about to be erased from this job. is_complete: it was for nobody else, so we also remove its relations, whose names can
-- contain their id.
create or replace function gaia.prepare_erasure(job gaia.job, is_complete boolean) returns void
language plpgsql as $$
begin
    perform gaia.erase_ending(job, is_complete);
    perform gaia.erase_order(job), gaia.erase_family(job) where is_complete;
end $$;

-- A new job is only for erased people. Returns its options without the relations that gaia.prepare_erasure would remove.
create or replace function gaia.erase_options(job gaia.new_job) returns jsonb
language sql as $$ select gaia.without_relations(job) $$;

-- A person was erased from this job. Removes what else can name them. The call can be repeated.
create or replace function gaia.erase_attached(job gaia.job) returns void
language sql as $$ select gaia.erase_steps(job) $$;

-- Removes a person from what operators have asked to do with many jobs.
create or replace function gaia.erase_from_actions(person text) returns void
language sql as $$ select gaia.erase_bulk_filters(person) $$;

-- Blanks the reasons that operators have given for such actions on a person's jobs. Returns how many there are.
create or replace function gaia.erase_action_reasons(person text) returns bigint
language sql as $$ select gaia.erase_bulk_reasons(person) $$;

-- These jobs were deleted.
create or replace function gaia.detach_jobs(the_subsystem text, keys text[]) returns void
language plpgsql as $$
begin
    perform gaia.delete_orders(the_subsystem, keys), gaia.delete_families(the_subsystem, keys), gaia.delete_steps(the_subsystem, keys),
        gaia.delete_filings(the_subsystem, keys);
end $$;

-- Deletes the records of such actions that have begun before this time, and have ended.
create or replace function gaia.delete_old_actions(created_before timestamptz) returns void
language sql as $$ select gaia.delete_old_bulk_actions(created_before) $$;
