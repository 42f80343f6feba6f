-- What the backlog answers when the door asks about a job: see door.functions.sql.

create or replace function gaia.job_order_of(the_subsystem text, the_key text) returns setof gaia.job_order
language sql stable as $$
    select the_subsystem, the_key, coalesce(priority, 0::smallint), group_name, group_skips is true, group_position, debounce, debounce_max,
        replaced_by
    from (select) job left join (select * from gaia.job_order where key = the_key and subsystem = the_subsystem offset 0) stored on true
$$;
