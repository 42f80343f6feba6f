-- A step that calls a job keeps a copy of its result. A feature that removes a job's output must remove these copies too.

-- Replaces the copies of these jobs' outputs with `placeholder`, and blanks the messages in the copies of their errors.
create or replace function gaia.blank_copied_results(the_subsystem text, keys text[], placeholder text) returns void
language plpgsql as $$
begin
    update gaia.step set output = case state when 'succeeded' then placeholder else gaia.erased_output(state, output) end
    where child_key = any (keys) and child_subsystem = the_subsystem and output is not null;
end $$;
