-- Ends a round of results-due.sql. A result that the broker has confirmed has no pause: its scheduled row and its waiters are
-- deleted, and so is the offer of a job that was cancelled while it waited for a pull worker. The others are due again after their
-- pause. A row with a new time stays as it is, because the job was replayed. This statement waits for no lock, so it needs no order.
-- $1 term; $2 subsystems, $3 keys, $4 due times, $5 pauses in ms
with unchanged as materialized (
    select p.*, exists (
        select from gaia.job j where j.subsystem = p.subsystem and j.key = p.key and j.finished_at is null offset 0) as is_open
    from unnest($2::text[], $3::text[], $4::timestamptz[], $5::int8[]) as p (subsystem, key, due_at, pause_ms)
    cross join lateral (
        select from gaia.scheduled_job
        where subsystem = p.subsystem and key = p.key and due_at = p.due_at and reason || '' = 'answer'
        for update skip locked
    ) a
    where exists (select from gaia.leader where term = $1)
), kept as (
    -- A job that has not ended has no result, so it is published as a job. Somebody has changed it by hand.
    update gaia.scheduled_job a
    set due_at = now() + coalesce(u.pause_ms, 0) * interval '1 millisecond',
        reason = case when u.is_open then 'scheduled' else 'answer' end
    from unchanged u
    where a.subsystem = u.subsystem and a.key = u.key and (u.is_open or u.pause_ms is not null)
), done as (
    delete from gaia.scheduled_job a using unchanged u
    where a.subsystem = u.subsystem and a.key = u.key and not u.is_open and u.pause_ms is null
    returning a.subsystem, a.key
), waiters as (
    delete from gaia.waiter
    where ctid = any (array(
        select w.ctid from done d
        cross join lateral (select ctid from gaia.waiter where subsystem = d.subsystem and key = d.key for update skip locked) w))
), offers as (
    delete from gaia.offer
    where ctid = any (array(
        select o.ctid from done d
        cross join lateral (select ctid from gaia.offer where subsystem = d.subsystem and key = d.key for update skip locked) o))
)
select count(*) as done from done
