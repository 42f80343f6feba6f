-- The door's questions for an erasure and for retention: see door.functions.sql.

-- ERASE IT

-- A new job is only for erased people. Returns its options without the relations that gaia.erase_relations would remove.
create or replace function gaia.erase_options(job gaia.new_job) returns jsonb
language sql as $$ select gaia.without_relations(job) $$;

-- Removes a person from what operators have asked to do with many jobs.
create or replace function gaia.erase_from_actions(person text) returns void
language sql as $$ select gaia.erase_bulk_filters(person) $$;

-- Blanks the reasons that operators have given for such actions on a person's jobs. Returns how many there are.
create or replace function gaia.erase_action_reasons(person text) returns bigint
language sql as $$ select gaia.erase_bulk_reasons(person) $$;

-- Deletes the records of such actions that have begun before this time, and have ended.
create or replace function gaia.delete_old_actions(created_before timestamptz) returns void
language sql as $$ select gaia.delete_old_bulk_actions(created_before) $$;
