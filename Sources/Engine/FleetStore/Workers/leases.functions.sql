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
    return exists (select from gaia.worker w where w.id = the_worker and w.epoch = the_epoch and w.state <> 'gone');
end $$;

-- Whether a worker has ended this epoch itself, when it stopped in order.
create or replace function gaia.has_left(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select exists (select from gaia.worker w where w.id = the_worker and w.epoch = the_epoch + 1 and w.lease_until = w.gone_at)
$$;

-- Whether the end of an epoch was no crash: the worker has left in order, or has begun another epoch.
create or replace function gaia.has_survived(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select gaia.has_left(the_worker, the_epoch) or exists (
        select from gaia.worker w
        where w.id = the_worker and (w.state <> 'gone' and w.epoch > the_epoch or w.epoch > the_epoch + 1))
$$;
