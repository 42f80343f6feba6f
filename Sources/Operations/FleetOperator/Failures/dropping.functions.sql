-- How an operator gives up jobs that have failed.

-- Drops discarded jobs: they leave the list of discarded jobs, but stay in gaia.job until they age out. Returns the jobs that it has
-- dropped. A job with steps to undo winds down first, and is then discarded again. This function locks the jobs itself.
create or replace function gaia.drop_jobs(subsystems text[], keys text[]) returns table (subsystem text, key text)
language plpgsql as $$
#variable_conflict use_column
declare
    places constant tid[] := array(
        select locked.ctid from (select * from unnest(subsystems, keys) as given (subsystem, key) order by subsystem, key) given, lateral (
            select ctid from gaia.job
            where subsystem = given.subsystem and key = given.key and state = 'discarded' and not is_dropped for no key update) locked);
    failed gaia.job;
begin
    for failed in select * from gaia.job where ctid = any (places) and not is_plain and gaia.needs_undo(job) loop
        perform gaia.end_job(failed.subsystem, failed.key, 'discarded', failed.errors -> -1, drops => true);
        return query select failed.subsystem, failed.key;
    end loop;
    return query
    with dropped as (
        update gaia.job set is_dropped = true where ctid = any (places) and state = 'discarded' returning subsystem, key
    ), unlisted as (
        delete from gaia.discarded_job using dropped where discarded_job.subsystem = dropped.subsystem and discarded_job.key = dropped.key
    )
    select * from dropped;
end $$;
