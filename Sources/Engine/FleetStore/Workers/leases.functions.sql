-- Whether the epoch of a worker lives, and how it has ended.

-- The advisory locks with two numbers that are held in this database, such as those of workers and of the leader.
create or replace view gaia.advisory_lock as
select pid, classid::bigint as class, objid::bigint as key
from pg_locks
where locktype = 'advisory' and granted and objsubid = 2
  and database = (select oid from pg_database where datname = current_database());

-- Whether an epoch has not ended.
create or replace function gaia.epoch_lives(the_worker bigint, the_epoch integer) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.worker where id = the_worker and epoch = the_epoch and state <> 'gone');
end $$;

-- Whether a worker has ended this epoch itself, in an orderly stop. `SQL.releaseWorker` then makes lease_until equal to gone_at.
create or replace function gaia.has_left(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select exists (select from gaia.worker where id = the_worker and epoch = the_epoch + 1 and lease_until = gone_at)
$$;

-- Whether the end of an epoch was no crash: the worker has stopped in an orderly way, or has begun another epoch.
create or replace function gaia.has_survived(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select gaia.has_left(the_worker, the_epoch) or exists (
        select from gaia.worker where id = the_worker and (state <> 'gone' and epoch > the_epoch or epoch > the_epoch + 1))
$$;

-- The epochs that have rechecks in gaia.scheduled_job. It takes one index lookup for each epoch, however many jobs they run.
create or replace recursive view gaia.rechecked_epoch (worker, epoch) as
    (select worker, epoch from gaia.scheduled_job where worker is not null order by worker, epoch limit 1)
    union all
    select next.* from rechecked_epoch previous, lateral (
        select worker, epoch from gaia.scheduled_job
        where worker is not null and (worker, epoch) > (previous.worker, previous.epoch) order by worker, epoch limit 1) next;
