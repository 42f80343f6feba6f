-- $1 scope
with resumed as (
    delete from gaia.pause where scope = $1
    returning scope
)
select (select count(*) from resumed) as resumed, pg_notify('gaia_control', '')::text as notified_workers,
    pg_notify('gaia_scheduled_job', '')::text as notified_leader
