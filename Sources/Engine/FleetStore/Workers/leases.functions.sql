-- Tells whether a worker's epoch has ended, and if so, how.

-- Lists the advisory locks that are held in this database and have a (class, key) pair, such as those of the workers and the leader.
create or replace view gaia.advisory_lock as
select pid, classid::bigint as class, objid::bigint as key
from pg_locks
where locktype = 'advisory' and granted and objsubid = 2
  and database = (select oid from pg_database where datname = current_database());

-- Whether the worker is still in this epoch, and so still owns the jobs that it claimed in it.
create or replace function gaia.epoch_lives(the_worker bigint, the_epoch integer) returns boolean
language plpgsql stable as $$
begin
    return exists (select from gaia.worker where id = the_worker and epoch = the_epoch and state <> 'gone');
end $$;

-- Whether the worker ended this epoch itself, in an orderly stop.
create or replace function gaia.has_left(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select exists (select from gaia.worker where id = the_worker and epoch = the_epoch + 1 and gone_reason = 'left')
$$;

-- Whether the worker survived the end of this epoch: it stopped in an orderly way, or it has begun another epoch since.
create or replace function gaia.has_survived(the_worker bigint, the_epoch integer) returns boolean
language sql stable as $$
    select gaia.has_left(the_worker, the_epoch) or exists (
        select from gaia.worker where id = the_worker and (state <> 'gone' and epoch > the_epoch or epoch > the_epoch + 1))
$$;
