-- Whom a bulk action is about, for gaia.people_of_target.

-- Returns the subject of the action's filter, as a hash like those in gaia.job_people. Empty if there is none.
create or replace function gaia.people_of_bulk_action(the_id text) returns bigint[]
language plpgsql stable as $$
begin
    return array(select hashtextextended(filter ->> 'subject', 0) from gaia.bulk_action where id = the_id and filter ? 'subject');
end $$;
